#!/usr/bin/env python3
"""Shows that Envoy loses a half-close if its TLS socket is full. usage: reproduce.py ENVOY

Exits with 1 if an upload gets no EOF, and with 0 if all uploads do.
"""

import pathlib
import socket
import subprocess
import sys
import tempfile
import time

HERE = pathlib.Path(__file__).resolve().parent
SIZES = (100, 9_000, 12_000, 16_384, 32_768, 49_152)
ENVOY_FLAGS = "--disable-hot-restart --concurrency 1 --log-level info --component-log-level connection:debug"
CERTIFICATE = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=test -keyout key.pem -out cert.pem"
FAILED_SHUTDOWN = "SSL shutdown: rc=-1"


def start_envoy(binary: pathlib.Path, name: str, directory: pathlib.Path) -> subprocess.Popen:
    with open(directory / f"{name}.log", "wb") as log:
        return subprocess.Popen([binary, "-c", HERE / f"{name}.yaml", *ENVOY_FLAGS.split()], cwd=directory, stderr=log)


def await_start(envoy: subprocess.Popen, log: pathlib.Path) -> None:
    deadline = time.monotonic() + 60
    while "starting workers" not in log.read_text():
        if envoy.poll() is not None or time.monotonic() > deadline:
            raise RuntimeError(f"Envoy did not start:\n{log.read_text()}")
        time.sleep(0.05)


def upload(listener: socket.socket, size: int) -> tuple[int, bool]:
    """Sends size bytes and half-closes. Returns how many bytes the reader got, and whether it got EOF."""
    with socket.create_connection(("127.0.0.1", 10001), timeout=30) as writer, listener.accept()[0] as reader:
        reader.sendall(b"!")
        writer.recv(1)  # the TLS handshake is complete
        writer.sendall(bytes(size))
        writer.shutdown(socket.SHUT_WR)
        received = 0
        while True:
            reader.settimeout(30 if received < size else 1)
            try:
                chunk = reader.recv(1 << 16)
            except TimeoutError:
                return received, False
            if not chunk:
                return received, True
            received += len(chunk)


def main(binary: pathlib.Path, directory: pathlib.Path) -> int:
    subprocess.run(CERTIFICATE.split(), cwd=directory, check=True, capture_output=True)
    envoys = {name: start_envoy(binary, name, directory) for name in ("server", "client")}
    lost = 0
    try:
        for name, envoy in envoys.items():
            await_start(envoy, directory / f"{name}.log")
        with socket.create_server(("127.0.0.1", 10003)) as listener:
            listener.settimeout(30)
            for size in SIZES * 2:
                received, has_eof = upload(listener, size)
                lost += not has_eof
                print(f"{received} of {size} bytes, {'EOF' if has_eof else 'NO EOF'}")
    finally:
        for envoy in envoys.values():
            envoy.kill()
            envoy.wait()
    failed = (directory / "client.log").read_text().count(FAILED_SHUTDOWN)
    print(f"{lost} uploads got no EOF, and the client's Envoy logged '{FAILED_SHUTDOWN}' {failed} times")
    return 1 if lost else 0


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    with tempfile.TemporaryDirectory() as name:
        sys.exit(main(pathlib.Path(sys.argv[1]).resolve(), pathlib.Path(name)))
