"""The dashboard after weeks, upgrades and damage."""

import re
from datetime import timedelta

from playwright.sync_api import expect

from tests.browser.visits import take_picture
from tests.lone_node import node
from tests.waiting import until


def test_a_week_is_shown_and_compared_with_the_week_before(visit, quorate_cluster, client):
    for version, days, least in (("v1", 11, 1), ("v2", 4, 4)):
        worker_id = client.register(code_version=version, slots=20)["worker_id"]
        for hour in range(0, 24 * days, 2):
            quorate_cluster.advance(timedelta(hours=2))
            client.heartbeat(worker_id, [])
            for _ in range(least + abs(hour % 24 - 12) // 4):
                client.submit("resize", max_attempts=1)
            for number, lease in enumerate(client.lease(worker_id, slots=20)):
                end = client.complete if number or version == "v1" else client.fail
                end(lease["id"], lease["lease_token"], "text")
    opened = visit(quorate_cluster.url)

    for page in ("", "types"):
        for span, tick in (("24h", r"\d\d:00"), ("7d", "Mon|Tue")):
            tab = opened.open(f"{page}?range={span}")
            expect(tab.locator(".axis").first).to_contain_text(re.compile(tick))
            take_picture(tab, f"{page or 'overview'}-{span}")
    expect(tab.get_by_role("row", name="resize")).to_contain_text("fails more in v2")
    tab.set_viewport_size({"width": 360, "height": 720})
    opened.open("?range=7d")
    expect(tab.locator(".trend").first).to_have_text(re.compile(r"\+\d+\s%"))
    take_picture(tab, "narrow-7d")
    expect(tab.get_by_role("heading", name="Tasks per hour")).to_be_visible()
    assert opened.errors == []


def test_a_task_whose_data_is_lost_is_marked(visit, tmp_path):
    with node(tmp_path / "data", pack_bytes=1, body_cache_bytes=0) as (url, client):
        client.submit("mail", "intact" * 200)
        until(lambda: any(b"intact" in path.read_bytes() for path in tmp_path.rglob("*.pack")))
        for path in tmp_path.rglob("*.pack"):
            path.write_bytes(path.read_bytes().replace(b"intact", b"broken"))
        until(lambda: any(each.get("body_unavailable") for each in client.tasks()))
        tab = visit(url).open("tasks")

        expect(tab.get_by_role("row", name="mail")).to_contain_text("data lost")
        take_picture(tab, "lost-in-list")
        tab.get_by_role("link", name="mail").click()
        expect(tab.locator("#main")).to_contain_text("submit it again from a backup")
        take_picture(tab, "lost-task")
        tab.close()
