"""What the workers do: send mail, import addresses, write drafts, and clean up at night."""

import asyncio
import logging
import os
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime, timedelta

import httpx
from sqlalchemy import delete

from examples.newsletter.database import Session, Subscriber, Upload, outbox
from quorate import Context, Limit, Retry, resource, schedule, task

BATCH_SIZE = 50

# Each customer has a separate budget, so a large import delays nobody else's mail.
mail_rate = Limit("mail", rate="6/minute", per="tenant")


@resource
def mail_api() -> Iterator[httpx.Client]:
    """One connection pool for each worker. Without MAIL_URL, mail is only logged."""
    url = os.environ.get("MAIL_URL")
    transport = None if url else httpx.MockTransport(log_mail)
    with httpx.Client(base_url=url or "http://mail.invalid", transport=transport) as client:
        yield client


def log_mail(request: httpx.Request) -> httpx.Response:
    logging.getLogger(__name__).info("would send %s", request.content.decode())
    return httpx.Response(202)


@task(limits=[mail_rate])
def send_welcome(context: Context, address: str) -> None:
    answer = context.get(mail_api).post(
        "/messages",
        json={"to": address, "subject": f"Welcome to the newsletter of {context.tenant}"},
        headers={"Idempotency-Key": context.task_id},  # A handler may run more than once.
    )
    if answer.status_code == 429:
        # Hold back this customer's mail as long as Retry-After asks, and do not use an attempt.
        raise Retry(after=60, headers=answer.headers, counts=False, pause=mail_rate)
    answer.raise_for_status()


def subscribe(customer: str, addresses: Iterable[str]) -> int:
    """Add the addresses that are new, and return their number. Each gets one welcome mail."""
    added = 0
    with Session.begin() as session:
        for address in addresses:
            if session.get(Subscriber, (customer, address)) is None:
                session.add(Subscriber(customer=customer, address=address))
                # This task exists if and only if the transaction commits.
                outbox.add(session, send_welcome.using(tenant=customer).submission(address))
                added += 1
    return added


@task
def import_addresses(context: Context, upload_id: int) -> None:
    """Subscribe an upload's addresses. After a crash, the next run skips those that exist."""
    with Session() as session:
        upload = session.get_one(Upload, upload_id)
    addresses = upload.addresses.split()
    for start in range(0, len(addresses), BATCH_SIZE):
        context.raise_if_cancelled()
        batch = addresses[start : start + BATCH_SIZE]
        subscribe(upload.customer, batch)
        context.progress({"done": start + len(batch), "total": len(addresses)})


@task(priority="high", ttl=60)
async def write_draft(context: Context, topic: str) -> None:
    """Emit a text word by word. A real application would pass on the words of a language model."""
    text = f"Dear reader, this week is all about {topic}. We hope that you enjoy it."
    for word in text.split():
        context.emit(f"{word} ")
        await asyncio.sleep(0.05)


@schedule("0 3 * * *", timezone="Europe/Berlin")
@task
def delete_old_uploads() -> None:
    with Session.begin() as session:
        week_ago = datetime.now(UTC) - timedelta(days=7)
        session.execute(delete(Upload).where(Upload.created_at < week_ago))
