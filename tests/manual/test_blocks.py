"""Every code block fits the real API. The tests of each page also run its examples."""

import json
import re
import shlex
import tomllib

import click
import pytest
import yaml

import quorate
from quorate.conversion.reports import UNDECLARED
from quorate.gateway.access import tokens
from quorate.gateway.resources.catalogue import CALLS
from quorate.gateway.schema import problems
from quorate.gateway.schema.problems import Problem
from tests.encryption.judge import KEY, VARIABLE
from tests.manual.fragments import check_python
from tests.manual.pages import PAGES, ROOT, blocks, prose, session, spans
from tests.manual.shell import check_command, check_script, find_route, variables

pytestmark = pytest.mark.scan


def check_session(text):
    check_script("\n".join(command for command, _ in session(text)))


def check_windows_commands(text):
    """`tests/systems/test_windows.py` runs those of the guide."""
    assert ("bat", text) in blocks("docs/guide/windows.md")


def check_tokens(text):
    (token,) = tomllib.loads(text)["token"]
    source = (ROOT / "gateway/access/tokens.py").read_text()
    assert all(f'"{name}"' in source for name in token)


def check_issuer(text):
    """The files of a pod are not on this host."""
    (issuer,) = tokens.read(re.sub(r'(?<=_file = )".*"', f'"{__file__}"', text)).issuers
    assert issuer.rules


def check_helm_values(text):
    values = yaml.safe_load((ROOT / "deploy/helm/quorate/values.yaml").read_text())
    sections = yaml.safe_load(text)
    assert sections.keys() <= values.keys()
    sections.pop("imagePullSecrets", None)
    kinds = [("workers", each) for each in sections.pop("extraWorkers", {}).values()]
    for section, given in (*sections.items(), *kinds):
        assert given.keys() <= values[section].keys()
        assert given.get("env", {}).keys() <= variables()


def check_liveness(text):
    """The probe locks the file that the worker's variable names."""
    assert yaml.safe_load(text)
    ((variable, file),) = re.findall(r"(QUORATE_\w+)(?:, value)?: ([\w/-]+)", text)
    assert variable in variables()
    assert f'flock, -n, {file}, "true"]' in text


def check_first_words(text, file):
    """The block has only the instructions or settings that our own *file* has."""
    first = re.compile(r"^\w+", re.MULTILINE)
    assert set(first.findall(text)) <= set(first.findall((ROOT / file).read_text()))


def check_folders(text):
    top = ROOT
    for indent, name in re.findall(r"^( *)(\w+)/", text, re.MULTILINE):
        top = top if indent else ROOT / name
        assert (top / name if indent else top).is_dir(), name


def check_errors(text):
    parents = {0: quorate.QuorateError}
    for lines, name in re.findall(r"^(.*── )(\w+)", text, re.MULTILINE):
        parents[len(lines)] = getattr(quorate, name)
        assert issubclass(parents[len(lines)], parents[len(lines) - 4])


def check_frames(text):
    for name, parameters in re.findall(r'"call", \d+, "(\w+)", (.*)', text):
        if name != "offer":  # It belongs to the connection, and has no route.
            fields = {field.name for field in CALLS[name].body.shape.fields}
            assert set(re.findall(r'"(\w+)":', parameters)) <= {"id", *fields}


def check_celery_url(text):
    source = (ROOT / "quorate/celery/address.py").read_text()
    assert all(f'"{option}"' in source for option in re.findall(r"(\w+)=", text))


def check_flowchart(text):
    """Each box has a label, so no arrow leads to a misspelt name."""
    labelled = set(re.findall(r"(\w+)\(?\[", text))
    starts = re.findall(r"(\w+) <?[-=]{2}>", text)
    ends = re.findall(r"[-=]{2}>(?:\|.*?\|)? (\w+)", text)
    assert {*starts, *ends} <= labelled


def check_sequence(text):
    """Each arrow joins declared participants. Mermaid would draw a misspelt one as a new one."""
    joined = {name for pair in re.findall(r"(\w+)--?>>(\w+)", text) for name in pair}
    assert joined == set(re.findall(r"participant (\w+)", text))


def check_checkpoint(text):
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv(VARIABLE, KEY)
        assert UNDECLARED.read("checkpoint", json.loads(text)) == "DE89"


def check_typescript(text):
    """The block quotes an example, which tests/typescript compiles and runs."""
    first, _, quoted = text.partition("\n")
    assert quoted in (ROOT / first.removeprefix("// ")).read_text()


def checked_on_a_node(_text):
    """The test of its page compares this sample with what really appears."""


# The first entry that matches a block's language and beginning checks it.
CHECKS = {
    ("python", ""): check_python,
    ("ts", "// examples/"): check_typescript,
    ("sh", ""): check_script,
    ("bat", ""): check_windows_commands,
    ("console", "$ "): check_session,
    ("json", '{"lease_token"'): lambda text: problems.parse(
        CALLS["add_steps"].body.shape, json.loads(text)
    ),
    ("json", '{\n  "type"'): lambda text: problems.parse(
        CALLS["submit"].body.shape, json.loads(text)
    ),
    ("json", '{"type": "verify"'): lambda text: problems.parse(
        CALLS["set_encryption_rule"].body.shape, json.loads(text)
    ),
    ("json", '{\n  "checkpoint"'): check_checkpoint,
    ("toml", "[[token]]"): check_tokens,
    ("toml", "[[issuer]]"): check_issuer,
    ("yaml", ("nodes:", "workers:", "autoscaling:", "imagePull", "podMonitor:")): check_helm_values,
    ("yaml", ("env:", "environment:")): check_liveness,
    ("ini", ""): lambda text: check_first_words(text, "deploy/quorate-worker.service"),
    ("dockerfile", ""): lambda text: check_first_words(text, "Dockerfile"),
    ("mermaid", "flowchart"): check_flowchart,
    ("mermaid", "sequenceDiagram"): check_sequence,
    ("php", ""): checked_on_a_node,
    ("ruby", ""): checked_on_a_node,
    ("html", "<progress"): checked_on_a_node,
    ("text", ""): checked_on_a_node,
    ("", "quorate/"): check_folders,
    ("", "QuorateError"): check_errors,
    ("", "→"): check_frames,
    ("", "quorates://"): check_celery_url,
    ("", ("id: ", '{"entries"', "max by")): checked_on_a_node,
}


def check(language, text):
    found = [each for key, each in CHECKS.items() if key[0] == language and text.startswith(key[1])]
    assert found, "CHECKS has nothing for this block"
    found[0](text)


def check_span(span):
    if request := re.match(r"(GET|PUT|POST|DELETE) (/(?!connect)[^ ?]+)", span):
        find_route(*request.groups())
    elif span.startswith(("quorate ", "make ", "python ", "pytest ", "docker ", "kubectl ")):
        # A sentence may name an option without its value.
        check_command([*shlex.split(span.partition(" >")[0]), "…"])


@pytest.mark.parametrize("page", PAGES)
def test_the_blocks_commands_and_requests_of_a_page_fit_the_api(page):
    examples = [(check, *block) for block in blocks(page)]
    examples += [(check_span, span) for span in spans(prose(page))]

    for function, *example in examples:
        try:
            function(*example)
        except Exception as error:
            error.add_note(example[-1])
            raise


def test_no_handler_of_a_guide_is_a_stub():
    """A worker would not serve it, so the reader's tasks would wait."""
    guides = [page for page in PAGES if page.startswith(("docs/guide/", "docs/workflows/"))]
    texts = [block.text for page in guides for block in blocks(page)]

    assert re.findall(r"(?m)^(?:async )?def .*:\s+\.\.\.(?:  #.*)?$(?!\n )", "\n".join(texts)) == []


@pytest.mark.parametrize(
    ("language", "text", "error"),
    [
        ("sh", "id=$(quorate queues set images --most 5)", click.NoSuchOption),
        ("sh", "kubectl exec quorate-0 -- quorate cluster join", click.UsageError),
        ("sh", "quorate worker --slots many", click.BadParameter),
        ("sh", "curl 'localhost:5000/tasks?state=failed'", Problem),
        ("sh", "curl localhost:5000/tasks -H 'Content-Type: application/json' -d '{}'", Problem),
        ("sh", "docker compose up --scale workers=5", AssertionError),
        ("sh", "docker network connect --alias node2-raft P_raft P-node1-1", AssertionError),
        ("sh", "kubectl rollout status deployment/quorate", AssertionError),
        ("sh", "kubectl exec node-0 -- quorate cluster", AssertionError),
        ("sh", "kubectl delete pvc data-quorate-0 disk-quorate-1", AssertionError),
        ("sh", "helm upgrade quorate deploy/helm/quorate --set nodes.count=5", KeyError),
        ("python", "from quorate import job", AttributeError),
        ("python", "handle.result(seconds=60)", TypeError),
        ("python", "greet.using(countdown=5)", AssertionError),
        ("python", "# examples/images.py\nimport missing", AssertionError),
        ("mermaid", "flowchart TB\nlog[Log] -->|is applied| stat", AssertionError),
        ("mermaid", "sequenceDiagram\nparticipant one\none->>tow: entry", AssertionError),
        ("perl", "print 1", AssertionError),
    ],
)
def test_a_wrong_example_is_noticed(language, text, error):
    with pytest.raises(error):
        check(language, text)
