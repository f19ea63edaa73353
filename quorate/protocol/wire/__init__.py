"""Bytes on the wire: JSON and msgpack, WebSocket frames, headers, times and ids."""
