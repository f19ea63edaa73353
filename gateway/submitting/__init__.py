"""The ways in which a submission becomes a command.

All of them validate with `submissions.py`, and answer as the handler in `routes.py` does. A faster
way leaves to that handler whatever it cannot answer itself.

| the submission arrives | it is read by | and committed by |
|---|---|---|
| over HTTP, first on its connection or unusual | aiohttp's router | `routes.py` |
| over HTTP, like the connection's first | `server/shortcuts.py` | `http_submissions.py` |
| over HTTP, with the head of the one before | `server/repeated_heads.py` | `http_submissions.py` |
| over `/connect`, and wants the whole task | `websocket_calls.py` | `routes.py` |
| over `/connect`, with `return=minimal` | `websocket_calls.py` | `submit_groups.py` |

`routes.py` makes one command for each request. `http_submissions.py` gathers the requests of many
connections, and `submit_groups.py` makes one command of them, or of the calls in one message.
"""
