"""A user's computer for tests of the default port: a network namespace and a home of its own."""

import json
import os
import subprocess
import sys
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from quorate.runtime.child_process import PARENT_VARIABLE

# A web server that gives one answer to everything, or hangs up for the status 0.
LISTENER = """
import http.server, sys
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if status := int(sys.argv[1]):
            self.send_response_only(status)
            self.send_header("Content-Type", sys.argv[2])
            self.end_headers()
server = http.server.HTTPServer(("127.0.0.1", 5000), Handler)
print(flush=True)
server.serve_forever()
"""


class Laptop:
    def __init__(self, home, holder, stack):
        self.home = home
        self._enter = ("nsenter", f"--net=/proc/{holder.pid}/ns/net")
        self._stack = stack
        self.environment = {"HOME": str(home), "SSL_CERT_FILE": os.devnull}
        self.activate(Path(sys.prefix))

    def activate(self, venv):
        self.environment["PATH"] = f"{venv / 'bin'}:{os.defpath}"

    def run(self, *command):
        return subprocess.run(
            [*self._enter, *command],
            cwd=self.home,
            env=self.environment,
            capture_output=True,
            text=True,
            check=False,
        )

    def start(self, *command):
        process = subprocess.Popen(
            [*self._enter, *command],
            cwd=self.home,
            env=self.environment | {PARENT_VARIABLE: str(os.getpid())},
            stdout=subprocess.PIPE,
            text=True,
        )
        self._stack.enter_context(process)
        self._stack.callback(process.stdout.read)
        self._stack.callback(process.terminate)
        return process

    def take_port(self, status=403, kind="text/plain"):
        """Listen on port 5000. By default, answer as the AirPlay receiver of macOS does."""
        listener = self.start("python", "-c", LISTENER, str(status), kind)
        assert listener.stdout.readline()
        return listener

    def up(self, *options):
        """Start a cluster. Returns its process, its first address, and what it has printed."""
        self.environment["TMPDIR"] = str(self.home)
        process = self.start("quorate", "up", "--nodes=1", "--workers=0", "--json", *options)
        events, told = {}, ""
        while "running" not in events:
            line = process.stdout.readline()
            assert line, told
            told += line
            event = json.loads(line)
            events[event["event"]] = event
        return process, events["ready"]["urls"][0], told


@contextmanager
def new_laptop(home):
    if sys.platform != "linux":
        pytest.skip("only Linux has network namespaces")
    command = ["unshare", "--net", "sh", "-c", "ip link set lo up && echo && exec cat"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        if not holder.stdout.readline():
            pytest.skip("a network namespace needs root, and the program ip")
        with ExitStack() as stack:
            yield Laptop(home, holder, stack)
