"""Chooses the database of a session that gets the outbox's row.

The outbox's table has no model, so a session with several engines cannot route it in the usual way.
"""

from __future__ import annotations

from typing import Any

import sqlalchemy as sa
from sqlalchemy.exc import UnboundExecutionError
from sqlalchemy.orm import Session

Bind = sa.Engine | sa.Connection


def connection_for(session: Session, insert: sa.Insert, engine: sa.Engine) -> sa.Connection:
    """Return the session's connection for *insert*, which adds a row to the outbox of *engine*."""
    bind = _bind_for_writing(session, insert)
    if bind is None or bind is session.bind:  # The session has no rule for the table.
        bind = _among_binds(session, insert.table, engine) or bind or engine
    return session.connection(bind_arguments={"bind": bind})


def _bind_for_writing(session: Session, insert: sa.Insert) -> Bind | None:
    # A session that routes as SQLAlchemy's manual shows recognizes an INSERT by this attribute.
    was_flushing, session._flushing = session._flushing, True
    try:
        return session.get_bind(clause=insert)
    except UnboundExecutionError:
        return None
    finally:
        session._flushing = was_flushing


def _among_binds(session: Session, table: Any, engine: sa.Engine) -> Bind | None:
    """Find the outbox's engine among the binds, or else the bind of the table's base class.

    The second case occurs when a test has replaced the engine.
    """
    # In SQLAlchemy 2.0, the attribute is private.
    binds: dict[Any, Bind] = vars(session).get("_Session__binds") or getattr(session, "binds", {})
    if table in binds:
        return binds[table]
    for bind in (session.bind, *binds.values()):
        if bind is not None and bind.dialect is engine.dialect:
            return bind
    bases = (key for key in binds if isinstance(key, type))
    return next((binds[key] for key in bases if vars(key).get("metadata") is table.metadata), None)
