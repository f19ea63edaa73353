"""Generates log entries of many commands, with all that affects which task starts next."""

import random
from dataclasses import replace

from quorate.base.values.new_task import NewTask, Policy
from quorate.base.values.rule_versions import MISSING_LIMITS_FROM, NEWEST_VERSION
from quorate.cluster.state_machine.commands import Tick
from quorate.cluster.state_machine.flow_control.commands import DeleteLimit, SetLimit, SetQueue
from quorate.cluster.state_machine.records.settings import LimitSettings, QueueSettings, Rate
from quorate.cluster.state_machine.scheduling.commands import (
    Heartbeat,
    Leave,
    Offer,
    PauseQueue,
    Register,
    ResumeNode,
    ResumeQueue,
    SuspendNode,
)
from quorate.cluster.state_machine.tasks.commands import Cancel, Complete, Fail, Submit
from quorate.cluster.state_machine.workflows.commands import AddSteps, NewStep, Signal, Suspend
from tests.cluster.state_machine.flow_control.conftest import FlowDriver

ENTRIES = 40
TAGS = "abcde"
API = (("api", 1),)
DEMANDS = (API, API, API, (), (("api", 2),), (("db", 1),), *[(*API, (n, 1)) for n in ("db", "fs")])
HOSTS = [(*API, (name, 1)) for name in ("db", "fs", "gpu", "host1", "host2")]


class Work:
    """Random commands. Each seed leaves out some features, so that the others meet more often."""

    def __init__(self, seed, version=NEWEST_VERSION):
        self.rng = rng = random.Random(seed)
        self.driver = FlowDriver(version)
        self.count = 0
        if version >= MISSING_LIMITS_FROM and seed % 7:  # Otherwise tasks wait for missing limits.
            for name in ("api", "db", "fs", "gpu", "host1", "host2"):
                self.driver.limit(name, concurrency=1_000)
        self.has_round_robin = version >= 5 and seed % 4 < 2
        self.queues = self.some(("default", "other"))
        self.tenants = self.some((None, None, "a", "b", "c"))
        self.demands = self.some(DEMANDS)
        self.demands += rng.choice(([], HOSTS))
        self.rates = self.some((None, None, None, Rate(2, 1_000), Rate(5, 1_000, 3)))
        self.weights = self.some((1, 1, 1, 1, 3))
        self.requires = rng.choice(([()], self.some(((), *[(tag,) for tag in TAGS]))))
        rare = [self.cancel, self.fail, self.spawn, self.limit, self.queue, self.pause, self.join]
        rare += [self.leave, self.offer]
        self.steps = [*[self.submit, self.complete, self.complete] * 4, *rng.sample(rare, 5)]

    def some(self, values):
        return self.rng.sample(values, self.rng.randint(1, len(values)))

    def entries(self):
        """Yield the commands of each entry, which the caller must apply."""
        rng, driver = self.rng, self.driver
        if rng.random() < 0.4:  # A task that no later worker serves stays a suspect.
            yield [Submit((NewTask.of("suspect", "t", b"", "json", queue="lost"),))]
            for name in "uv":
                yield [Register(name, name, ("lost",), (), (), 1, "n1"), Offer(name, 1, 1, True)]
                self.wait(20_000)
                yield [Tick()]
        first = [*[self.limit] * 5, self.queue, *[self.submit] * 8, *[self.join] * 4]
        yield [command for step in first for command in step()]
        for _ in range(ENTRIES):
            self.wait(rng.choices((0, 100, 500, 16_000), (8, 8, 8, 1))[0])
            workers = [
                each for each in driver.machine.state.sessions.values() if rng.random() < 0.8
            ]
            commands = [Heartbeat(each.id, tuple(each.leases), each.node) for each in workers]
            for step in rng.choices(self.steps, k=rng.randint(1, 7)):
                commands += step()
            yield commands

    def wait(self, ms):
        self.driver.cluster_ms += ms
        self.driver.wall_ms += ms

    def new_task(self):
        choice = self.rng.choice
        self.count += 1
        return NewTask.of(
            f"t{self.count}",
            choice("ttu"),
            b"",
            "json",
            queue=choice(self.queues),
            tenant=choice(self.tenants),
            limits=choice(self.demands),
            requires=choice(self.requires),
            priority=choice((4, 4, 4, 9)),
            key=choice((*[None] * 7, "k")),
            policy=choice((*[Policy()] * 8, Policy(ttl_ms=1_000), Policy(timeout_ms=500))),
        )

    def leases(self):
        """One running task with its token, if there is any."""
        running = self.driver.running()
        return [(each, self.driver.token(each)) for each in self.rng.sample(running, bool(running))]

    def submit(self):
        return [Submit(tuple(self.new_task() for _ in range(self.rng.choice((1, 1, 3)))))]

    def complete(self):
        return [Complete(*lease, b"") for lease in self.leases()]

    def fail(self):
        pause = self.rng.choice((None, "api"))
        return [Fail(*lease, "later", retry_after_ms=300, pause=pause) for lease in self.leases()]

    def spawn(self):
        child = self.new_task()
        step = NewStep(child.id, task=0)
        return [AddSteps(*lease, (step,), (child,), "json") for lease in self.leases()]

    def cancel(self):
        return [Cancel(f"t{self.rng.randint(1, self.count)}")]

    def join(self):
        self.count += 1
        rng, name = self.rng, f"w{self.count}"
        queues, tags = tuple(self.some(self.queues)), tuple(self.some(TAGS))
        types, slots, node = rng.choice(((), (), ("t",))), rng.randint(1, 3), rng.choice("mn")
        wishes = {"runs_steps": True, "is_round_robin": self.has_round_robin and slots == 2}
        register = Register(name, name, queues, types, tags, slots, node, **wishes)
        return [register, Offer(name, 1, slots, is_standing=True)]

    def workers(self):
        """One worker, if there is any."""
        workers = list(self.driver.machine.state.sessions.values())
        return self.rng.sample(workers, bool(workers))

    def leave(self):
        return [*[Leave(each.id) for each in self.workers()], *self.join()]

    def offer(self):
        self.count += 1
        slots, ahead = self.rng.randint(0, 3), self.rng.choice(((), (("t", 2),)))
        return [Offer(each.id, self.count, slots, True, ahead=ahead) for each in self.workers()]

    def limit(self):
        rng = self.rng
        name = rng.choice(("api", "api", "db", "fs", "gpu"))
        settings = LimitSettings(rng.randint(1, 5), rng.choice(self.rates), rng.random() < 0.2)
        return [SetLimit(name, settings) if rng.random() < 0.9 else DeleteLimit(name)]

    def queue(self):
        choice = self.rng.choice
        settings = QueueSettings(
            max_concurrency=choice((None, None, 2, 4)),
            rate=choice((None, choice(self.rates))),
            weight=choice(self.weights),
            tenant_concurrency=choice((None, None, 1, 2)),
            tenant_rate=choice((None, choice(self.rates))),
        )
        return [SetQueue(choice(self.queues), settings)]

    def pause(self):
        return [self.rng.choice((PauseQueue, *[ResumeQueue] * 3))(self.rng.choice(self.queues))]


class CrowdedWork(Work):
    """More queues, tenants, workflows and suspects, and more ways to need limits."""

    def __init__(self, seed, version=NEWEST_VERSION):
        super().__init__(seed, version)
        rng = self.rng
        self.queues = ("default", "other", "third")[: rng.choice((1, 2, 2, 3))]
        self.tenants = rng.choice(([None], ["a", "b"], self.some((None, *"abcde"))))
        self.weights = rng.choice(((1,), (1, 2, 3)))
        self.demands += self.some((*DEMANDS, (("api", 3),), (("api", 2), ("db", 1)), *HOSTS))
        self.demands += [()] * rng.choice((0, 0, 10, 100))
        self.steps += [self.complete] * 4 + rng.choice(([], [self.spawn] * 6))
        self.steps += rng.sample([self.refuse, self.suspend, self.queue, self.lose, self.join], 3)

    def entries(self):
        yield [
            command for step in [self.queue, self.queue, *[self.submit] * 8] for command in step()
        ]
        yield from super().entries()

    def join(self):
        register, offer = super().join()
        return [register, replace(offer, ahead=self.rng.choice(((), (("t", 2), ("u", 1)))))]

    def refuse(self):
        return [Fail(*lease, "no handler", started=False) for lease in self.leases()]

    def suspend(self):
        return [self.rng.choice((SuspendNode, *[ResumeNode] * 3))(self.rng.choice("mn"))]

    def lose(self):
        """Let the workers that send no heartbeat in this entry be lost."""
        self.wait(16_000)
        return self.join()

    def queue(self):
        (command,) = super().queue()
        weights = self.rng.choice(((), (("a", 3),), (("a", 2), ("b", 5))))
        return [SetQueue(command.queue, command.settings._replace(tenant_weights=weights))]


class UrgentWork(CrowdedWork):
    """Workflows wait for a child, a timer or a signal, whichever comes first."""

    def __init__(self, seed):
        super().__init__(seed)
        self.parents = []
        self.steps += [self.race] * 10 + [self.interrupt] * 4

    def race(self):
        commands = []
        for lease in self.leases():
            children = tuple(self.new_task() for _ in range(3))
            steps = [NewStep(child.id, task=at) for at, child in enumerate(children)]
            steps.append(NewStep(f"s{self.count}", sleep_ms=self.rng.choice((100, 1_000))))
            commands.append(AddSteps(*lease, tuple(steps), children, "json"))
            commands.append(Suspend(*lease, tuple((step.name,) for step in steps)))
            self.parents.append(lease[0])
        return commands

    def interrupt(self):
        parent = self.rng.choice(self.parents[-5:] or ["t1"])
        return [self.rng.choice((Cancel(parent), *[Signal(parent, "go", b"1", "json")] * 3))]


class BatchWork(CrowdedWork):
    """Most workers run one type in batches, each in its own way."""

    def __init__(self, seed):
        super().__init__(seed)
        self.steps += [self.submit, self.end_batch] * 5

    def join(self):
        register, offer = super().join()
        choice = self.rng.choice
        batching = ("t", choice((2, 4, 9)), choice((0, 300, 2_000)), choice((False, True)))
        return [register, replace(offer, batching=choice(((), *[(batching,)] * 4)))]

    def end_batch(self):
        leases = [(task, token) for each in self.workers() for token, task in each.leases.items()]
        if self.rng.random() < 0.6:
            return [Complete(*lease, b"") for lease in leases]
        return [Fail(*lease, "down", retry_after_ms=100, is_of_batch=True) for lease in leases]
