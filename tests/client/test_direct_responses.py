"""The parser of direct submissions accepts the responses of a node, and no others."""

import msgspec
import pytest

from quorate.client.blocking_submissions import parse_response
from quorate.client.connection import Reply

INDEX = "Quorate-Applied-Index: 7"
PROBLEM = "Content-Type: application/problem+json"
TASK = {"id": "a\r\n\r\nb"}  # A body may contain the bytes that end the headers.
BODY = msgspec.msgpack.encode(TASK)


def response(status, body, *headers):
    lines = [f"HTTP/1.1 {status} Reason", f"Content-Length: {len(body)}", *headers, "", ""]
    return "\r\n".join(lines).encode() + body


CREATED = response(201, BODY, INDEX)
FOREIGN = {
    "no index": response(200, b"<html>", "Content-Type: text/html"),
    "no length": CREATED.replace(b"Content-Length", b"Other-Length"),
    "another version": CREATED.replace(b"HTTP/1.1", b"HTTP/1.0"),
    "a proxy's problem": response(403, b'{"type": "about:blank", "code": "denied"}', PROBLEM),
    "a problem that is no object": response(403, b"[]", PROBLEM),
}


def test_a_success_has_its_status_value_and_index():
    assert parse_response(CREATED) == (Reply(201, TASK, 7), False)


def test_a_problem_needs_no_index():
    refusal = response(503, b'{"type": "/docs#no_quorum", "code": "no_quorum"}', PROBLEM)

    problem = {"type": "/docs#no_quorum", "code": "no_quorum"}
    assert parse_response(refusal) == (Reply(503, problem, 0), False)


def test_the_server_may_announce_that_it_closes_the_connection():
    last = response(201, BODY, INDEX, "Connection: Close")

    assert parse_response(last) == (Reply(201, TASK, 7), True)


def test_a_response_is_incomplete_until_its_last_byte():
    assert {parse_response(CREATED[:end]) for end in range(len(CREATED))} == {None}


@pytest.mark.parametrize("name", FOREIGN)
def test_a_response_of_another_server_is_refused(name):
    with pytest.raises(ValueError, match="is not a node's"):
        parse_response(FOREIGN[name])


def test_bytes_after_the_body_are_refused():
    with pytest.raises(msgspec.DecodeError):
        parse_response(CREATED + b"HTTP")


def test_endless_headers_are_refused():
    with pytest.raises(ValueError, match="more than 1,048,576 bytes"):
        parse_response(b"x" * (2**20 + 1))
