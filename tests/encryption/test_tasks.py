"""Encrypted values in tasks and workflows, while keys and annotations change."""

import pytest

from quorate import Context, Encrypted, EncryptionError, RequestRefused, task
from quorate.worker.steps.matching import inputs
from tests.encryption import bank
from tests.encryption.judge import KEY, MARKER, NEW_KEY, WRONG_KEY, sealed, shows
from tests.waiting import until

pytestmark = pytest.mark.slow

ADA = bank.Customer("Ada", MARKER)


def refusal_of(handle):
    until(lambda: handle.task()["error"])
    found = handle.task()
    assert found["attempts"] == 0
    return found["error"]


def test_steps_children_and_signals_replay(quorate_cluster):
    quorate_cluster.serve(bank.transfer, bank.mirror, replay=True)

    handle = bank.transfer.submit(ADA)
    handle.signal(bank.approval, MARKER, id="once")

    assert handle.signal(bank.approval, MARKER, id="once")["duplicate"]
    assert handle.result(timeout=60) == [MARKER] * 4
    assert not shows([handle.task(), handle.steps()])
    assert not handle.task().get("warnings")
    (seen,) = quorate_cluster.submitted(bank.transfer)
    assert (seen.arguments, seen.result) == ({"customer": ADA}, [MARKER] * 4)


async def test_a_workflow_runs_with_a_context_of_a_test():
    @task("outer")
    async def outer(context):
        return await context.step("child", bank.mirror, await context.signal(bank.approval))

    assert await outer(Context(signals={bank.approval: [MARKER]})) == MARKER


@pytest.mark.parametrize(
    ("keys", "message"),
    [((), "'one' is needed"), ((NEW_KEY,), "has only 'two'"), ((WRONG_KEY,), "another key")],
)
def test_a_worker_without_the_key_uses_no_attempt(quorate_cluster, use_keys, keys, message):
    handle = bank.mirror.using(max_attempts=1).submit(MARKER)
    use_keys(*keys)
    quorate_cluster.serve(bank.mirror)

    assert message in refusal_of(handle)
    use_keys(KEY)
    quorate_cluster.advance(60)
    assert handle.result(timeout=60) == MARKER
    use_keys(*keys)
    with pytest.raises(EncryptionError, match=message):
        handle.result()


def test_a_task_that_has_failed_for_a_wrong_key_can_be_retried(quorate_cluster, use_keys):
    handle = bank.mirror.submit(MARKER)
    use_keys(WRONG_KEY)
    quorate_cluster.serve(bank.mirror)
    quorate_cluster.advance(1800)
    assert handle.status() == "failed"

    use_keys(KEY)
    handle.retry()

    assert handle.result(timeout=60) == MARKER


def test_a_changed_ciphertext_never_reaches_the_handler(quorate_cluster, client):
    quorate_cluster.serve(bank.mirror)
    changed = {"$encrypted": sealed(MARKER)["$encrypted"].replace("AAAA", "AAAB", 1)}

    assert "the value was changed" in refusal_of(client.submit("mirror", changed))


@pytest.mark.parametrize("data", [MARKER, sealed(MARKER)], ids=["clear", "of another language"])
def test_data_without_the_mark_is_taken_and_masked(quorate_cluster, client, data):
    lenient = task("fail_on_loop", max_attempts=1, require_encryption=False)
    quorate_cluster.serve(lenient(bank.fail_on_loop.function))

    ended = client.submit("fail_on_loop", data).ended(timeout=60)

    assert ended["error"] == "Declined: declined '***'"


def test_a_handler_without_the_annotation_refuses_the_task(quorate_cluster):
    @task("mirror")
    def former(iban: str):
        return iban

    quorate_cluster.serve(former)

    assert "iban is encrypted, but not annotated" in refusal_of(bank.mirror.submit(MARKER))


@pytest.mark.usefixtures("quorate_cluster")
def test_duplicates_are_found_until_the_first_key_changes(use_keys):
    @task("save")
    def save(row: Encrypted[dict]): ...

    unique, keyed = save.using(unique="waiting"), save.using(idempotency_key="k")
    row = {"a": 1, "b": 2}

    assert unique.submit(row).id == unique.submit({"b": 2, "a": 1}).id != unique.submit({}).id
    assert keyed.submit(row).id == keyed.submit(row).id
    use_keys(NEW_KEY, KEY)
    with pytest.raises(RequestRefused):
        keyed.submit(row)


@pytest.mark.usefixtures("quorate_cluster")
@pytest.mark.parametrize("keys", [(KEY, NEW_KEY), (NEW_KEY, KEY)])
@pytest.mark.parametrize("options", [{"unique": "waiting"}, {"debounce": 30}, {}])
def test_during_a_rotation_encrypted_arguments_are_compared_only_by_a_key(use_keys, keys, options):
    @task("save")
    def save(text: Encrypted[str]): ...

    def submit(**key):
        handler = save.using(**options, **key)
        return handler.submit("a") if options else handler.inbox("a").send("said")

    first = submit(unique_key="row-7")
    use_keys(*keys)

    assert submit(unique_key="row-7").id == first.id
    with pytest.raises(EncryptionError, match="give a unique_key"):
        submit()


@pytest.mark.usefixtures("quorate_cluster")
def test_during_a_rotation_arguments_in_plaintext_are_still_compared(use_keys):
    @task("read")
    def read(row: int) -> Encrypted[str]:
        return str(row)

    use_keys(NEW_KEY, KEY)

    assert len({read.using(unique="waiting").submit(7).id for _ in range(2)}) == 1


def test_encrypted_data_is_debounced_by_key_and_by_value(quorate_cluster):
    @task("save")
    def save(text: Encrypted[str]) -> str:
        return text

    quorate_cluster.serve(save)
    by_key = [save.using(debounce=30, unique_key="k").submit(text) for text in "ab"]
    by_value = [save.using(debounce=30).submit(text) for text in "aab"]
    quorate_cluster.advance(31)

    assert [each.result() for each in by_key + by_value] == list("bbaab")
    assert by_value[0].id == by_value[1].id


@pytest.mark.parametrize("needs", ["result", "function", "child", "signal"])
def test_a_missing_key_starts_no_work_and_no_compensation(quorate_cluster, use_keys, needs):
    calls = []

    def fetch() -> Encrypted[str]:
        calls.append("fetch")
        return MARKER

    @task("flow", max_attempts=1)
    async def flow(context):
        try:
            if needs == "signal":
                await context.signal(bank.approval, timeout=3600)
            await context.step("work", *([bank.mirror, MARKER] if needs == "child" else [fetch]))
        except Exception:
            calls.append("compensate")
            raise

    handler = task("fetch")(fetch) if needs == "result" else flow
    handle = handler.submit()
    handle.signal(bank.approval, MARKER)
    use_keys()
    quorate_cluster.serve(handler, bank.mirror)

    assert "QUORATE_ENCRYPTION_KEYS is not set" in refusal_of(handle)
    assert calls == []
    use_keys(KEY)
    quorate_cluster.advance(60)
    assert handle.ended(timeout=60)["status"] == "completed"


paid = []  # A variable that the function captures would be one of its inputs.


def paying(hint, mode):
    def pay(pin: hint):
        paid.append(pin)

    @task("paying", match_steps=mode)
    async def flow(context):
        for pin in ("1111", "2222", "1111", "3333"):
            await context.step("pay", pay, pin)
            await context.signal("next")

    return flow


@pytest.mark.parametrize("mode", [None, "inputs"])
def test_no_step_repeats_while_annotations_and_keys_change(quorate_cluster, use_keys, mode):
    paid.clear()
    handle = paying(str, mode).submit()

    def go_on(hint, *keys):
        use_keys(*keys)
        quorate_cluster.serve(paying(hint, mode))
        quorate_cluster.advance(60)
        quorate_cluster.stop_workers()

    go_on(str)
    handle.signal("next")
    go_on(Encrypted[str], KEY)
    for _ in range(3):
        handle.signal("next")
    go_on(Encrypted[str], NEW_KEY)
    assert "the key 'one' is needed" in refusal_of(handle)
    go_on(Encrypted[str], NEW_KEY, KEY)

    assert paid == ["1111", "2222", "1111", "3333"]
    assert handle.status() == "completed"
    assert not handle.task().get("warnings")
    digests = [each["inputs"] for each in handle.steps() if "inputs" in each]
    assert [each.rpartition("~")[0] for each in digests] == ["", "one", "", "two"]


@pytest.mark.parametrize(("hint", "is_guessed"), [(str, True), (Encrypted[str], False)])
def test_a_guess_cannot_be_tested_against_the_digests(quorate_cluster, hint, is_guessed):
    @task("check", match_steps="inputs")
    async def check(context, pin: hint):
        await context.step("count", len, pin)

    quorate_cluster.serve(check)
    handle = check.submit("1234")
    handle.result(timeout=60)

    guess = (len, ("1234",), {})
    text = inputs.Serializer(is_exact=False).text("1234")
    usual = inputs.hashed(f"{handle.id} {text},*", inputs.USUAL_DIGEST_BYTES)
    digests = [usual, inputs.exact_digest(handle.id, guess)[0]]
    assert [each in str(handle.steps()) for each in digests] == [is_guessed] * 2


def test_bytes_of_another_language_are_those_of_message_pack(quorate_cluster, client):
    @task("size")
    def size(content: Encrypted[bytes]) -> int:
        return len(content)

    quorate_cluster.serve(size)

    assert client.submit("size", sealed(b"\xff\x00")).result(timeout=60) == 2
