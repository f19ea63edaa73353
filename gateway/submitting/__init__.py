"""The two ways in which a submission becomes a command. Both validate with `submissions.py`.

Most submissions join a group, of which `submit_groups.py` makes one command. A group has the calls
of one WebSocket message, or the single calls or repeated HTTP requests of many connections
(`server/gathering.py`).

The handler in `routes.py` takes the others: the first request of a connection, a call that wants
the whole task, and whatever a group cannot answer as that handler would.
"""
