"""Checks shell commands with the real parsers of the command line and the routes. It runs none."""

import json
import re
import shlex
import subprocess
from functools import cache
from itertools import groupby, pairwise
from urllib.parse import parse_qsl, urlsplit

import click

from quorate.cli.commands import quorate
from quorate.gateway.pages.catalogue import STREAMS
from quorate.gateway.resources.catalogue import route_of
from quorate.gateway.schema import problems
from quorate.protocol.validation.fields import Shape
from tests.manual.containers import check_docker, check_helm, check_kubectl
from tests.manual.pages import ROOT

OPERATORS = "();<>|&\n"
PLACEHOLDER = re.compile(r"^[A-Z_]+$|[$…]|^/dev/stdin$")
OUR_FILE = re.compile(r"(benchmarks|deploy|examples|scripts|tests)/[\w./-]+")


def check_script(text):
    subprocess.run(["bash", "-n"], input=text, text=True, check=True)
    for words in commands(text):
        check_command(words)
    assert set(re.findall(r"QUORATE_\w+", text)) <= variables()


def commands(text):
    """The words of each simple command."""
    text = re.sub(r"(^| )# .*|\\\n", "", text, flags=re.MULTILINE)
    text = re.sub(r"\$\(\(.*?\)\)", "0", text)
    words = shlex.shlex(text, posix=True, punctuation_chars=OPERATORS)
    words.whitespace, words.whitespace_split, words.commenters = " ", True, ""
    groups = groupby(words, lambda word: bool(word.strip(OPERATORS)))
    return [list(group) for is_command, group in groups if is_command]


def check_command(words):
    if "--" in words:  # As after `kubectl exec`.
        check_command(words[: words.index("--")])
        words = words[words.index("--") + 1 :]
    while words and ("=" in words[0] or words[0] in {"env", "do", "sudo", "watch"}):
        words = words[3 if words[0] in {"sudo", "watch"} else 1 :]
    for word in filter(OUR_FILE.fullmatch, words):
        assert (ROOT / word).exists(), word
    match words:
        case ["quorate" | "/opt/quorate/bin/quorate" | ".venv/bin/quorate", *arguments]:
            check_arguments(quorate, arguments)
        case ["curl", *arguments]:
            check_curl(arguments)
        case ["docker", *arguments]:
            check_docker(arguments)
        case ["docker-compose", *arguments]:
            check_docker(["compose", *arguments])
        case ["kubectl", *arguments]:
            check_kubectl(arguments)
        case ["helm", *arguments]:
            check_helm(arguments)
        case ["make", target, *_]:
            assert f"\n{target}:" in (ROOT / "Makefile").read_text()


def check_arguments(command, arguments):
    context = click.Context(command)
    context.allow_interspersed_args = not isinstance(command, click.Group)
    values, rest, _ = command.make_parser(context).parse_args(list(arguments))
    for parameter in command.params:
        value = values.get(parameter.name)
        is_file = isinstance(parameter.type, click.Path | click.File)
        if isinstance(value, str) and not is_file and not PLACEHOLDER.search(value):
            parameter.type.convert(value, parameter, context)
    if rest and not PLACEHOLDER.search(rest[0]):
        assert isinstance(command, click.Group), f"unexpected arguments: {rest}"
        _, inner, rest = command.resolve_command(context, rest)
        check_arguments(inner, rest)


def check_curl(arguments):
    options = dict(pairwise(arguments))
    (address,) = (word for word in arguments if re.match(r"http|localhost|\$\w+/", word))
    body = options.get("-d") or options.get("--data-binary")
    method = options.get("-X", "POST" if body else "GET")
    url = urlsplit("//" + address.split("//")[-1])

    route = find_route(method, url.path)

    query = dict(parse_qsl(url.query))
    if isinstance(route.query, Shape):  # That of a stream.
        problems.parse(route.query, query)
    else:
        route.query.parse(query)
    if body:
        assert any(word.startswith("Content-Type: ") for word in arguments)
        if body[0] not in "@$":
            problems.parse(route.body.shape, json.loads(body))


def find_route(method, path):
    streams = (each for each in STREAMS if re.fullmatch(each.path.replace("{id}", "[^/]+"), path))
    route = route_of(method, path) or (method == "GET" and next(streams, None))
    assert route, f"no route serves {method} {path}"
    return route


@cache
def variables():
    """The environment variables that the commands, the clients and the build read."""
    context = click.Context(quorate)
    names = "node", "worker", "gateway", "up", "backup", "restore"
    running = (quorate.get_command(context, name) for name in names)
    files = ("docker-compose.yml", "hatch_build.py", "quorate/client/credentials.py")
    files += ("chaos/targets/network_namespaces.py", "gateway/access/tokens.py", "node/config.py")
    files += ("deploy/single-server/compose.yaml",)
    named = re.findall(r"QUORATE_\w+", "".join((ROOT / file).read_text() for file in files))
    return {*named, *(option.envvar for command in running for option in command.params)}
