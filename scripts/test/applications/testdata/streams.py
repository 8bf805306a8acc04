"""A gRPC server and client with grpcio. grpc_test.go describes their arguments and messages."""
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import grpc


def respond(requests, context):
    request = next(requests)
    if request == b"early":
        yield from [bytes(10_000)] * 20
        return
    if request == b"slow":
        time.sleep(0.1)
    yield b"x"
    while request == b"hang" and context.is_active():
        time.sleep(0.1)


def serve(port):
    server = grpc.server(ThreadPoolExecutor(100), options=[("grpc.max_concurrent_streams", 4)])
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("t.T", {"Do": grpc.stream_stream_rpc_method_handler(respond)})])
    server.add_insecure_port("0.0.0.0:" + port)
    server.start()
    server.wait_for_termination()


def call(channel, request):
    done = threading.Event()

    def send():
        yield request
        done.wait()

    responses, count = channel.stream_stream("/t.T/Do")(send()), 0
    try:
        for _ in responses:
            count += 1
            if request == b"hang":
                print("started", flush=True)
            time.sleep(0.01)
    except grpc.RpcError:
        pass
    done.set()
    return f"status {responses.code().value[0]} after {count}"


if sys.argv[1] == "serve":
    serve(sys.argv[2])
else:
    target, request, count = sys.argv[2], sys.argv[3].encode(), int(sys.argv[4])
    with grpc.insecure_channel(target) as channel, ThreadPoolExecutor(count) as pool:
        print("\n".join(pool.map(lambda _: call(channel, request), range(count))))
