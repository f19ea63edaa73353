"""OpenTelemetry traces of tasks: submit, commit, wait and run.

Each task has one trace. Each span is recorded only once, by the process that knows its times:

- `submit`: the client, from the call until the response. All other spans are its children.
- `commit`: the node that answers the submission, from the request until a majority has the task on
  disk. If the client's first node was killed, this is the node that it asked next.
- `wait` and `run`: the worker, for each attempt. The worker takes the waiting time from the lease,
  so differences between the hosts' clocks do not matter.

Nodes store the trace context with the task, so it is still known after a change of leader. The
other spans are all direct children of `submit`. So if a process is killed before it sends its last
spans, the remaining spans still have their parent. If a submission has no trace context, `commit`
takes the place of `submit`.

`active.py` decides whether anything is recorded. It is the only module here that may be imported
without OpenTelemetry. Batches have one `submit` and one `commit` span, which their tasks share.
"""
