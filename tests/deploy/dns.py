"""A name server for the pods behind headless Services. It asks the API server for each query.

It has no cache and forwards nothing. The messages are those of RFC 1035, section 4.
"""

import asyncio
import socket
import struct

DOMAIN = "cluster.local"
_HEADER = struct.Struct("!2s5H")
_ANSWER = struct.Struct("!3HIH4s")
_FOUND, _NO_SUCH_NAME = 0x8580, 0x8583  # The flags of an authoritative answer.
_NAME_OF_QUESTION = 0xC000 | _HEADER.size
_TYPE_A = _CLASS_IN = 1


async def serve(api, address):
    """Answer queries at *address*, until the task is cancelled."""
    loop = asyncio.get_running_loop()
    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.setblocking(False)
        server.bind((address, 53))
        while True:
            query, sender = await loop.sock_recvfrom(server, 512)
            await loop.sock_sendto(server, await _reply(api, query), sender)


async def _reply(api, query):
    labels, at = [], _HEADER.size
    while length := query[at]:
        labels.append(query[at + 1 : at + 1 + length].decode())
        at += 1 + length
    question, (kind,) = query[_HEADER.size : at + 5], struct.unpack_from("!H", query, at + 1)
    address = await _look_up(api, labels)
    if address is None or kind != _TYPE_A:
        return _HEADER.pack(query[:2], _FOUND if address else _NO_SUCH_NAME, 1, 0, 0, 0) + question
    answer = _ANSWER.pack(_NAME_OF_QUESTION, _TYPE_A, _CLASS_IN, 0, 4, socket.inet_aton(address))
    return _HEADER.pack(query[:2], _FOUND, 1, 1, 0, 0) + question + answer


async def _look_up(api, labels):
    if ".".join(labels[3:]) != f"svc.{DOMAIN}":
        return None
    pod, service, namespace = labels[:3]
    path = f"/apis/discovery.k8s.io/v1/namespaces/{namespace}/endpointslices"
    slices = await api.call("GET", f"{path}?labelSelector=kubernetes.io/service-name={service}")
    for endpoint in (each for part in slices["items"] for each in part["endpoints"] or ()):
        if endpoint.get("hostname") == pod and endpoint["conditions"]["ready"]:
            return endpoint["addresses"][0]
    return None
