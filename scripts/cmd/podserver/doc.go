// Podserver is the server and the client in the pods of the demo and of the end-to-end
// tests:
//
//	podserver serve --name payments-1 http:8080 h2:9090,delay=3s tcp:5432
//	podserver serve --name web-1 http:8080,needs=http://catalog/ http:8081,fail=3
//	podserver get [-n 200 -c 8] http://payments.aether.internal/
//	podserver get -until-eof -rate 50 http://payments.aether.internal/
//	podserver grpc payments.aether.internal:9090
//	podserver call "post://payments.aether.internal?rate=50" "grpc://payments.aether.internal:9090?rate=20"
//	podserver streams call payments.aether.internal:9090 early 3
//	podserver tcp payments.aether.internal:5432 hello
//	podserver reach http://10.0.0.7:8080/ tcp://10.0.0.7:5432/hello
//	podserver lookup ghost.aether.internal
//	podserver lookup -every 100ms www.outside.test
//
// Every response identifies the pod, container and port that served it, so that tests can detect a misrouted
// request. A client command prints one JSON document, call prints one per call, and streams prints lines. The exit code is 0 after any
// response, 1 without a response, and 2 for invalid arguments.
//
// It is not shipped.
package main
