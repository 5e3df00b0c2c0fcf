"""Makes a gRPC call for each line of input, and prints the response or the error.

The argument is the manual's code that creates `channel`.
"""

import sys

import grpc

scope = {"grpc": grpc}
exec(sys.argv[1], scope)
call = scope["channel"].unary_unary("/Web/Name")
for _ in sys.stdin:
    try:
        print(call(b"", timeout=60).decode(), flush=True)
    except grpc.RpcError as error:
        print(error.code(), repr(error.details()), flush=True)
