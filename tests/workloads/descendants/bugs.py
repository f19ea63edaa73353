"""Planted bugs in what bulk actions, deletions and retentions do to descendants."""

from __future__ import annotations

from functools import partial
from typing import Any

from quorate.cluster.state_machine.operations import ancestors, deleting
from quorate.cluster.state_machine.workflows import kept_children
from tests.workloads.workflows import bugs as workflows

PROFILE = "pruning"

bug_in = partial(workflows.bug_in, profile=PROFILE, group="descendants")
skip_bug = partial(workflows.skip_bug, profile=PROFILE, group="descendants")

# Bulk actions.


@bug_in(ancestors, "_of_cancel", "compensations-selected", "a bulk cancel skips compensations")
def _compensations_selected(original: Any, line: Any, *rest: Any) -> Any:
    target = original(line, *rest)
    return ancestors.Target(line[-1]) if target.is_skipped else target


@bug_in(ancestors, "_of_cancel", "children-first", "a bulk cancel turns to the ancestor")
def _children_first(original: Any, line: Any, _matching: Any, is_meant: Any) -> Any:
    return original(line, (), is_meant)


# Deletions.

skip_bug(deleting, "requested", "children-left-behind", "a deletion takes the descendants")
skip_bug(deleting, "needs_search", "archived-children-stay", "archived children follow too")


@bug_in(deleting, "matches", "tokens-delete-anywhere", "a token deletes only in its queues")
def _tokens_delete_anywhere(*_args: Any) -> bool:
    return True


# Retention.

skip_bug(kept_children, "parent_ended", "children-outlast-parents", "children go with a parent")


@bug_in(kept_children, "_has_own_retention", "completed-children-expire", "a step keeps its child")
def _completed_children_expire(*_args: Any) -> bool:
    return True
