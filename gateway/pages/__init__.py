"""The paths that do not answer with JSON or msgpack: dashboard, docs, streams and metrics."""
