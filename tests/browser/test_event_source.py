"""A page in a real browser continues to follow `/events` after its node has restarted."""

from __future__ import annotations

from pathlib import Path

from playwright.async_api import async_playwright

from quorate.cluster.replica import Replica
from quorate.cluster.settings import ReplicaSettings
from quorate.gateway.app import create_app, open_app
from quorate.gateway.server.listener import serve
from quorate.gateway.server.submit_defaults import SubmitDefaults
from tests.ports import next_port

FOLLOW = """() => new Promise((resolve) => {
  const source = new EventSource("/events?from=start");
  window.elected = new Promise((elected) => {
    source.addEventListener("leader_changed", (event) => elected(JSON.parse(event.data)));
  });
  source.onerror = () => resolve(source.readyState);
})"""
CONNECTING = 0


async def test_an_event_source_goes_on_once_the_node_has_loaded_its_state(
    chromium: str, tmp_path: Path
) -> None:
    settings = ReplicaSettings(
        node_id="node1",
        members={"node1": f"127.0.0.1:{next_port()}"},
        data=tmp_path / "data",
        http="127.0.0.1:5000",
    )
    app = create_app(defaults=SubmitDefaults())
    runner = await serve(app, "127.0.0.1", 0)
    async with async_playwright() as playwright:
        browser = await playwright.chromium.launch(
            executable_path=chromium, args=["--no-sandbox", "--disable-gpu"]
        )
        page = await browser.new_page()
        await page.goto(f"http://127.0.0.1:{runner.addresses[0][1]}/livez")

        state = await page.evaluate(FOLLOW)
        replica = await Replica.start(settings)
        open_app(app, replica)
        event = await page.evaluate("window.elected")

        await browser.close()
    await runner.cleanup()
    await replica.stop()

    assert state == CONNECTING
    assert event["node"] == "node1"
