"""A task that a test runs over HTTP, as a worker in any language would."""

from tests.gateway.calls import call


class Run:
    def __init__(self, http, queue, **abilities):
        self.abilities = {"steps": True} | abilities
        self.http, self.queue = http, queue

    async def start(self, **options):
        await call(self.http, "POST", "/tasks", type="t", data=1, queue=self.queue, **options)
        worker = {"queues": [self.queue], "types": ["t"], **self.abilities}
        self.worker_id = (await call(self.http, "POST", "/workers", **worker))[1]["worker_id"]
        await self.lease()
        return self

    async def lease(self):
        path = f"/workers/{self.worker_id}/lease"
        (lease,) = (await call(self.http, "POST", path, wait=10))[1]["tasks"]
        self.id, self.path, self.token = lease["id"], f"/tasks/{lease['id']}", lease["lease_token"]
        return lease

    async def post(self, action, **body):
        path = f"{self.path}/{action}"
        return await call(self.http, "POST", path, lease_token=self.token, **body)

    async def add(self, *steps, **body):
        return await self.post("steps", steps=list(steps), **body)

    async def signal(self, name, **body):
        return await call(self.http, "POST", f"{self.path}/signals/{name}", **body)

    async def get(self, rest=""):
        return (await call(self.http, "GET", self.path + rest))[1]

    def child(self, name="child#1", **options):
        return {"name": name, "task": {"type": "child", "data": 1, "queue": self.queue, **options}}
