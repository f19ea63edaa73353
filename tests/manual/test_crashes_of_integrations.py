"""The examples of the integrations and of examples/ neither lose nor repeat work in a crash."""

import textwrap
import zlib

import pytest
import sqlalchemy as sa
from sqlalchemy import orm

from examples import images
from examples.typescript import stories
from quorate import task
from quorate.client.outbox.relays import stop_relays
from tests.manual.pages import block
from tests.manual.printed import imported, source_of
from tests.manual.printed import printed as printed  # noqa: PLC0414 - A fixture.

pytestmark = [pytest.mark.long, pytest.mark.quorate_crashes]

OUTBOX = "docs/integrations/sqlalchemy.md"
MIGRATION = "docs/integrations/from-celery.md"


@task("confirm")
def confirm(order_id: int) -> None: ...


@pytest.fixture
def shop(quorate_cluster, tmp_path, monkeypatch):  # noqa: ARG001 - The engine must end before the cluster.
    """The page's transaction is the handler `place`, because only handlers have crash points."""

    class Base(orm.DeclarativeBase):
        pass

    class Order(Base):
        __tablename__ = "orders"
        id = sa.Column(sa.Integer, primary_key=True)

    engine = sa.create_engine(f"sqlite:///{tmp_path / 'shop.db'}", poolclass=sa.NullPool)
    source = source_of(OUTBOX, "Outbox(") + '@task("place")\ndef place() -> None:\n'
    source += textwrap.indent(block(OUTBOX, "session.begin"), "    ")
    given = {"Base": Base, "Order": Order, "Session": orm.Session, "engine": engine}
    page = imported(
        source, tmp_path / "page/shop.py", monkeypatch, task=task, confirm=confirm, **given
    )
    Base.metadata.create_all(engine)
    yield page
    stop_relays()


def test_an_order_has_a_task_if_and_only_if_it_was_committed(quorate_cluster, shop):
    quorate_cluster.serve(shop.place)

    shop.place.submit()
    quorate_cluster.run_until_idle()

    with shop.engine.connect() as connection:
        orders = set(connection.scalars(sa.select(shop.Order.id)))
    confirmed = [each.arguments["order_id"] for each in quorate_cluster.submitted(confirm)]
    assert sorted(confirmed) == sorted(orders) != []


@pytest.mark.parametrize(
    ("name", "argument", "result", "counts"),
    [("article", "one two", "2 words", 1), ("book", ["one two", "three"], 3, 2)],
    ids=["chain", "chord"],
)
def test_a_canvas_starts_each_child_once(quorate_cluster, printed, name, argument, result, counts):
    page = printed(MIGRATION, "def count", "def article")
    quorate_cluster.serve(page)

    handle = getattr(page, name).submit(argument)
    quorate_cluster.run_until_idle()

    assert (handle.result(), len(quorate_cluster.submitted(page.count))) == (result, counts)


def test_a_story_has_each_word_once(quorate_cluster):
    @task("story.render", queue="node", requires=["node"])
    def render(text: str) -> str:
        return f"<p>{text}</p>"

    quorate_cluster.serve(stories.write, render, tags=["node"])

    handle = stories.write.submit("a queue")
    quorate_cluster.run_until_idle()
    handle.signal(stories.approved, True)
    quorate_cluster.run_until_idle()

    assert "".join(handle.output()) == "Once upon a time there was a queue. "
    assert handle.result() == stories.Story(8, "<p>Once upon a time there was a queue.</p>")


def test_a_thumbnail_is_made(quorate_cluster):
    quorate_cluster.serve(images.thumbnail)

    handle = images.thumbnail.submit(bytes(range(64)), width_px=8)
    quorate_cluster.run_until_idle()

    assert zlib.decompress(handle.result()) == bytes([0, 4, 32, 36])
