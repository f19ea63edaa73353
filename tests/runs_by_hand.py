"""Give tasks steps through the workers' API, so that a test decides on each state."""


def child(name, type_):
    """A step with a child task."""
    return {"name": name, "task": {"type": type_, "data": None}}


def run_next(client, type_, *steps, until=None, error=None):
    """Run the next task of a type: add the steps, then suspend, fail or complete. Return its id."""
    worker_id = client.register(types=[type_], steps=True)["worker_id"]
    (lease,) = client.lease(worker_id)
    run = lease["id"], lease["lease_token"]
    for start in range(0, len(steps), 1_000):
        client.add_steps(*run, steps[start : start + 1_000])
    if until is not None:
        client.suspend(*run, [until])
    elif error is not None:
        client.fail(*run, error, retry=False)
    else:
        client.complete(*run, "done")
    return lease["id"]
