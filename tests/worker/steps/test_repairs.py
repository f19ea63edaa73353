"""No repair charges twice: a step keeps its key, and a child its id, unless a person asks."""

import pytest

from quorate import RequestRefused, task

pytestmark = pytest.mark.slow


def charging(shop, name="pay", **options):
    @task(name, **options)
    async def pay(context):
        await shop.step(context, "charge")

    return pay


def month_of(child):
    @task("month")
    async def month(context):
        await context.step("bill", child)

    return month


REPAIRS = {
    "handle": lambda _, handle: handle.retry(),
    "filter": lambda shop, _: shop.client.retry_tasks(all=True),
    "dead letter": lambda shop, handle: shop.client.retry_dead_letter(handle.id),
    "dead letters": lambda shop, _: shop.client.retry_dead_letters(),
    "command": lambda shop, handle: shop.run("retry", handle.id),
    "dlq command": lambda shop, _: shop.run("dlq", "retry", "--all"),
    "route": lambda shop, handle: shop.post(f"/tasks/{handle.id}/retry", {}),
    "bulk route": lambda shop, _: shop.post("/tasks/retry", {"all": True}),
    "dlq route of 0.9": lambda shop, _: shop.post("/dlq/retry", {"keep_keys": False}),
    "dead letter route of 0.9": lambda shop, handle: shop.post(
        f"/dlq/failed-tasks/{handle.id}/retry", {"keep_keys": False}
    ),
}


@pytest.mark.parametrize("repair", REPAIRS)
@pytest.mark.parametrize("is_in_child", [pytest.param(False, marks=pytest.mark.long), True])
def test_each_name_of_retry_keeps_the_key_of_a_charge_that_was_booked(shop, repair, is_in_child):
    pay = charging(shop)
    handle = shop.begin(*[month_of(pay)] * is_in_child, pay, broken="charge")

    REPAIRS[repair](shop, handle)

    assert (shop.effects, handle.status()) == ("charge", "completed")


@pytest.mark.parametrize(("options", "mails"), [([], 1), (["--new-keys"], 2)])
@pytest.mark.parametrize("order", [("charge", "mail"), ("mail", "charge")])
def test_a_resume_from_a_step_keeps_the_key_of_a_parallel_one(shop, order, options, mails):
    @task("pay")
    async def pay(context):
        await context.all([shop.step(context, effect) for effect in order])

    handle = shop.begin(pay, broken="charge mail")

    assert shop.run("resume", handle.id, "--from", "mail", *options).returncode == 0

    assert sorted(shop.effects.split()) == ["charge", *["mail"] * mails]
    assert handle.status() == "completed"


def test_a_renamed_child_is_resumed_under_its_former_name(shop):
    pay = charging(shop)
    handle = shop.begin(month_of(pay), pay, broken="charge")
    renamed = charging(shop, "collect", former_names=["pay"])
    shop.cluster.serve(month_of(renamed), renamed)

    handle.resume()

    assert (shop.effects, handle.status()) == ("charge", "completed")


def test_a_child_that_is_gone_runs_again_under_its_old_id_after_a_resume_by_id(shop):
    pay = charging(shop)
    handle = shop.begin(month_of(pay), pay, broken="charge")
    child = shop.child(handle, "bill#1")
    shop.client.delete_task(child.id)

    shop.client.resume_tasks(all=True)
    assert shop.status(handle) == "failed"
    done = shop.follow(handle.task()["error"])

    assert "1 missing child runs again" in done.stderr
    assert (shop.effects, handle.status(), child.status()) == ("charge", "completed", "completed")


def test_the_refusal_to_go_forward_says_what_new_keys_would_repeat(shop):
    handle = shop.begin(shop.saga(), broken="ship")

    refusal = shop.run("resume", handle.id, "--from", "charge").stderr

    assert "Compensations: refund#1 (completed)" in refusal
    assert "--new-keys would repeat 'charge#1'" in refusal
    shop.follow(refusal, STEP="charge")
    assert (shop.effects, handle.status()) == ("charge ship refund charge ship", "completed")


def test_going_back_is_refused_until_the_compensation_has_finished(shop):
    handle = shop.begin(shop.saga(), broken="ship refund")

    refusal = shop.run("resume", handle.id, "--from", "charge", "--new-keys").stderr
    shop.follow(refusal)

    assert "a compensation is unfinished" in refusal
    assert (shop.effects, handle.status()) == ("charge ship refund", "failed")


def test_the_preview_of_a_failed_compensation_says_how_to_go_forward(shop):
    handle = shop.begin(shop.saga(), broken="ship refund")

    shop.follow(shop.run("resume", handle.id, "--dry-run").stdout)

    assert (shop.effects, handle.status()) == ("charge ship refund", "completed")


def test_new_keys_need_a_step(shop):
    assert "--new-keys requires --from" in shop.run("retry", "--all", "--new-keys").stderr
    with pytest.raises(ValueError, match="needs from_step"):
        shop.client.retry_dead_letters(keep_keys=False)


def test_running_a_schedule_by_hand_resumes_its_failed_run(shop):
    shop.cluster.serve(pay := charging(shop))
    shop.broken = {"charge"}
    shop.client.put_schedule("monthly", pay.submission(), cron="0 0 1 1 *")
    first = shop.client.handle(shop.client.run_schedule("monthly")["id"])
    assert shop.status(first) == "failed"
    shop.broken = set()

    done = shop.run("schedules", "run", "monthly")

    assert f"the last run, {first.id}, had failed, and was resumed" in done.stderr
    assert (shop.effects, first.status()) == ("charge", "completed")
    assert "resumed" not in shop.client.run_schedule("monthly")


def test_a_failed_workflow_is_not_copied(shop):
    handle = shop.begin(charging(shop), broken="charge")

    assert shop.client.copy_tasks(status="failed").skipped == 1
    refused = shop.run("copy", handle.id)
    shop.follow(refused.stderr)

    assert refused.returncode == 1
    assert (shop.effects, handle.status()) == ("charge", "completed")


def approving(shop):
    @task("order")
    async def order(context):
        await shop.step(context, "reserve")
        await context.signal("approved")
        await shop.step(context, "charge")

    return order


def test_a_failed_workflow_stores_a_signal(shop):
    handle = shop.begin(approving(shop), broken="reserve")

    handle.signal("approved")
    handle.resume()

    assert (shop.effects, handle.status()) == ("reserve charge", "completed")


def test_a_signal_with_the_id_of_a_discarded_one_is_refused(shop):
    handle = shop.begin(approving(shop))
    shop.broken = {"charge"}
    handle.signal("approved", id="1")
    assert shop.status(handle) == "failed"
    shop.broken = set()
    assert (
        "new ids" in handle.resume_preview(from_step="reserve", keep_keys=False)["signals_advice"]
    )
    handle.resume(from_step="reserve", keep_keys=False)

    with pytest.raises(RequestRefused, match=r"another id \(signal_discarded\)"):
        handle.signal("approved", id="1")

    handle.signal("approved", id="2")
    assert shop.status(handle) == "completed"


def test_a_workflow_goes_forward_from_a_timeout_with_a_late_signal(shop):
    @task("order")
    async def order(context):
        await shop.step(context, "reserve")
        await context.signal("approved", timeout=60)

    handle = shop.begin(order)
    shop.cluster.advance(61)
    shop.settle()
    assert "SignalTimeout" in handle.task()["error"]
    handle.signal("approved")

    shop.follow(shop.run("resume", handle.id, "--dry-run").stdout)

    assert (shop.effects, handle.status()) == ("reserve", "completed")


def test_a_resume_brings_back_the_dependants_at_any_distance_but_no_cancelled_one(shop):
    @task("mail")
    def mail():
        pass

    export = shop.begin(charging(shop), mail, broken="charge")
    first, unwanted = (mail.using(depends_on=[export.id]).submit() for _ in range(2))
    second = mail.using(depends_on=[first.id]).submit()
    assert shop.status(second) == "cancelled"
    unwanted.cancel()
    assert "2 cancelled dependants follow" in shop.client.resume_preview(all=True)["summary"]

    shop.client.resume_tasks(all=True)

    found = [shop.status(each) for each in (first, second, unwanted)]
    assert found == ["completed", "completed", "cancelled"]


def test_a_preview_names_the_age_only_after_a_day(shop):
    handle = shop.begin(charging(shop), broken="charge")
    preview = handle.resume_preview()
    assert (preview["warning"], preview["signals_advice"]) == (None, None)

    shop.cluster.advance(3 * 86_400 + 1)

    assert "3 days ago, so A PROVIDER MAY HAVE FORGOTTEN" in handle.resume_preview()["warning"]


def test_the_preview_of_a_plain_task_says_nothing_of_steps(shop):
    @task("mail", max_attempts=1)
    def mail():
        raise ValueError

    handle = shop.begin(mail)

    preview = shop.run("resume", handle.id, "--dry-run").stdout

    assert preview == f"1 task would be resumed\n\nmail: {handle.id}\n"
