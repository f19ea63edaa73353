"""All resources that the gateway serves, in the order of `/docs`."""

from __future__ import annotations

import re

from quorate.gateway.resources import (
    attempts,
    audit,
    bulk_actions,
    cluster,
    dead_letters,
    declarations,
    erasures,
    error_groups,
    limits,
    login,
    maintenance,
    messages,
    operations,
    output,
    previews,
    queues,
    resubmissions,
    results,
    resumes,
    schedules,
    searches,
    statistics,
    step_results,
    steps,
    store,
    task_types,
    tasks,
    topics,
    uploads,
    waits,
    work_problems,
    workers,
)
from quorate.gateway.routing.resource import CALL, Route
from quorate.gateway.submitting import routes as submitting

RESOURCES = (
    submitting.resource,
    tasks.resource,
    results.resource,
    searches.resource,
    error_groups.resource,
    bulk_actions.resource,
    resumes.resource,
    waits.resource,
    previews.resource,
    attempts.resource,
    steps.resource,
    step_results.resource,
    messages.resource,
    output.resource,
    uploads.resource,
    resubmissions.resource,
    dead_letters.resource,
    queues.resource,
    limits.resource,
    task_types.resource,
    declarations.resource,
    operations.resource,
    erasures.resource,
    schedules.resource,
    store.resource,
    topics.resource,
    workers.resource,
    statistics.resource,
    work_problems.resource,
    cluster.resource,
    maintenance.resource,
    audit.resource,
    login.resource,
)
# Every route can be called by name over `/connect`. `ROUTES` are those that HTTP serves too.
CALLS = {route.name: route for resource in RESOURCES for route in resource.routes}
ROUTES = tuple(route for route in CALLS.values() if route.method != CALL)
assert len(CALLS) == sum(len(r.routes) for r in RESOURCES), "two routes have the same name"

# Fixed paths come first, because `/tasks/{id}` would also match `/tasks/errors`.
_PATTERNS = [
    (re.compile(re.sub(r"{\w+}", "[^/]+", route.path)), route)
    for route in sorted(ROUTES, key=lambda route: route.path_names)
]


def route_of(method: str, path: str) -> Route | None:
    """The route that serves an HTTP request, if there is one."""
    for pattern, route in _PATTERNS:
        if route.method == method and pattern.fullmatch(path):
            return route
    return None
