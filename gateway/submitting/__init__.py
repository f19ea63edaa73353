"""The two ways in which a submission becomes a command. Both validate with `submissions.py`.

Most submissions join a group, which `submit_groups.py` turns into one command. A group has the
calls of one WebSocket message, or the single calls or repeated HTTP requests of many connections
(`server/gathering.py`).

The handler in `routes.py` takes the others: the first request of a connection, a call that wants
the whole task, and any submission to which a group cannot give the same reply as that handler.
"""
