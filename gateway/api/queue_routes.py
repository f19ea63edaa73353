"""The routes of queues, limits, operations and schedules."""

from __future__ import annotations

from quorate.gateway.access.roles import Role
from quorate.gateway.api import (
    limits,
    queues,
    schedules,
)
from quorate.gateway.api.route import Route, Told
from quorate.gateway.schema import (
    flow_control,
    queries,
    request_bodies,
    response_schemas,
)
from quorate.gateway.schema import schedules as schedule_bodies

QUEUE_ROUTES: tuple[Route, ...] = (
    Route(
        *("queues", "GET", "/queues", queues.list_queues),
        Told(
            "List the queues that have tasks or settings, or are paused.",
            response_schemas.QUEUE_PAGE,
            query=queries.QUEUE_LISTING,
        ),
        roles=(Role.READ,),
    ),
    Route(
        *("queue", "GET", "/queues/{name}", queues.get_queue),
        Told(
            "Get a queue. An unused queue name returns an empty queue, not an error.",
            response_schemas.QUEUE,
            query=queries.READING,
        ),
        roles=(Role.READ,),
    ),
    Route(
        *("set_queue", "PUT", "/queues/{name}", queues.set_queue),
        Told(
            "Replace all settings of a queue. A setting that is omitted or null is removed.",
            response_schemas.QUEUE,
            body=flow_control.QUEUE_SETTINGS,
            problems=("upgrade_pending", "queues_full"),
        ),
        roles=(Role.OPERATE,),
    ),
    Route(
        *("pause_queue", "POST", "/queues/{name}/pause", queues.pause),
        Told(
            "Pause a queue: waiting tasks do not start, running ones continue.",
            response_schemas.SUCCESS,
            body=request_bodies.NOTHING,
            problems=("queues_full",),
        ),
        roles=(Role.OPERATE,),
    ),
    Route(
        *("resume_queue", "POST", "/queues/{name}/resume", queues.resume),
        Told("Resume a paused queue.", response_schemas.SUCCESS, body=request_bodies.NOTHING),
        roles=(Role.OPERATE,),
    ),
    Route(
        *("purge_queue", "DELETE", "/queues/{name}/tasks", queues.purge),
        Told(
            "Remove all waiting tasks from a queue.",
            response_schemas.STARTED,
            status=202,
            problems=("operations_full",),
        ),
        roles=(Role.OPERATE,),
    ),
    Route(
        *("limits", "GET", "/limits", limits.list_limits),
        Told("List the limits.", response_schemas.LIMIT_PAGE, query=queries.LIMIT_LISTING),
        roles=(Role.READ,),
    ),
    Route(
        *("limit", "GET", "/limits/{name}", limits.get_limit),
        Told(
            "Get a limit, and how much of it is in use.",
            response_schemas.LIMIT,
            query=queries.READING,
            problems=("limit_unknown",),
        ),
        roles=(Role.READ,),
    ),
    Route(
        *("set_limit", "PUT", "/limits/{name}", limits.set_limit),
        Told(
            "Create or replace a limit. It applies to all tasks that list it in their `limits`.",
            response_schemas.LIMIT,
            also=(201,),
            body=flow_control.LIMIT_SETTINGS,
            problems=("upgrade_pending", "limits_full"),
        ),
        roles=(Role.OPERATE,),
    ),
    Route(
        *("delete_limit", "DELETE", "/limits/{name}", limits.delete),
        Told(
            "Delete a limit. Tasks that list it in their `limits` are no longer restricted by it.",
            response_schemas.SUCCESS,
            problems=("limit_unknown", "upgrade_pending"),
        ),
        roles=(Role.OPERATE,),
    ),
    Route(
        *("operation", "GET", "/operations/{id}", queues.get_operation),
        Told(
            "Get the progress of an operation.",
            response_schemas.OPERATION,
            query=queries.READING,
            problems=("operation_unknown",),
        ),
        roles=(Role.READ,),
    ),
    Route(
        *("schedules", "GET", "/schedules", schedules.list_schedules),
        Told(
            "List the schedules.",
            response_schemas.SCHEDULE_PAGE,
            query=queries.SCHEDULE_LISTING,
        ),
        roles=(Role.READ,),
    ),
    Route(
        *("schedule", "GET", "/schedules/{name}", schedules.get_schedule),
        Told(
            "Get a schedule.",
            response_schemas.SCHEDULE,
            query=queries.READING,
            problems=("schedule_unknown",),
        ),
        roles=(Role.READ,),
    ),
    Route(
        *("put_schedule", "PUT", "/schedules/{name}", schedules.put),
        Told(
            "Create or replace a schedule. Repeating the request changes nothing.",
            response_schemas.CHANGED_SCHEDULE,
            also=(201,),
            body=schedule_bodies.SCHEDULE,
            problems=("upgrade_pending", "id_conflict", "schedules_full", "cluster_full"),
        ),
        roles=(Role.OPERATE,),
    ),
    Route(
        *("delete_schedule", "DELETE", "/schedules/{name}", schedules.delete),
        Told(
            "Delete a schedule. Tasks that the schedule has already submitted are kept.",
            response_schemas.SUCCESS,
            problems=("schedule_unknown", "upgrade_pending"),
        ),
        roles=(Role.OPERATE,),
    ),
    Route(
        *("pause_schedule", "POST", "/schedules/{name}/pause", schedules.pause),
        Told(
            "Pause a schedule: it submits no tasks.",
            response_schemas.SCHEDULE,
            body=schedule_bodies.PAUSE,
            problems=("schedule_unknown", "upgrade_pending"),
        ),
        roles=(Role.OPERATE,),
    ),
    Route(
        *("resume_schedule", "POST", "/schedules/{name}/resume", schedules.resume),
        Told(
            "Resume a paused schedule.",
            response_schemas.SCHEDULE,
            body=request_bodies.NOTHING,
            problems=("schedule_unknown", "upgrade_pending"),
        ),
        roles=(Role.OPERATE,),
    ),
    Route(
        *("run_schedule", "POST", "/schedules/{name}/run", schedules.run),
        Told(
            "Submit a task of a schedule now, even if the schedule is paused.",
            response_schemas.SUBMITTED_TASK,
            status=201,
            also=(200,),
            body=schedule_bodies.RUN,
            problems=(
                *("schedule_unknown", "id_conflict", "upgrade_pending"),
                *("cluster_full", "queue_full"),
            ),
        ),
        roles=(Role.OPERATE,),
    ),
)
