"""Calls services through xds:///NAME. Each line of input is a call, and each line of output its result."""

import json
import sys

import grpc

channels: dict[str, grpc.Channel] = {}
for line in sys.stdin:
    call = json.loads(line)
    service = call["service"]
    if service not in channels:
        channels[service] = grpc.insecure_channel(f"xds:///{service}")

    method = channels[service].unary_unary(call["method"])
    try:
        answer = method(b"", timeout=call["seconds"], metadata=list(call["headers"].items())).decode()
    except grpc.RpcError as error:
        answer = f"error: {error.details()}"
    print(json.dumps(answer), flush=True)
