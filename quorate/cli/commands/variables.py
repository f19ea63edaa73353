"""Reads options again after the user's modules were imported, and names misspelt variables.

It sets no variable.
"""

from __future__ import annotations

import logging
import os
from difflib import get_close_matches
from typing import Any

import click
from click.core import ParameterSource

from quorate.client.defaults import sources

PREFIX = "QUORATE_"
# Those of all commands, because a node and a worker may share one file of variables.
KNOWN = """
    ALLOWED_HOSTS ALLOW_OPEN_PORT ANNOUNCE APP APPLICATION AUDIT_READS_BY BACKUP_DIR
    BACKUP_ENCRYPT_TO BACKUP_HOURS BACKUP_IDENTITY BACKUP_KEEP BURST CA_FILE CLIENT_CERT CLIENT_KEY
    CLUSTER CLUSTER_NAME CODE_VERSION COMPARE_SECONDS CRASH_AT DATA DISK_BYTES_MAX DRAIN_SECONDS
    ELECTION_SECONDS ENCRYPTION_KEYS EPHEMERAL EXEC HTTP HTTP_TLS_CERT HTTP_TLS_CLIENT_CA
    HTTP_TLS_KEY ID IDEMPOTENCY_SECONDS INIT INTERPRETED JSON KEEP_LOGS LEADER_PRIORITY LEASE_AHEAD
    LEASE_SECONDS LIVENESS_FILE LOG LOG_LEVEL MEMORY_BYTES_MAX MODULES MONITOR_META MONITOR_STEPS
    NAME NODES NODES_ON_HOST NO_INIT PARENT PARENT_CLUSTER PATIENCE PORT PROCESS_MEMORY_BYTES_MAX
    PROCESS_RUNS_MAX QUEUES RAFT_BIND RELOADER REPORTS RESTART_WHEN_BLOCKED SCRUB_SECONDS
    SECOND_SECRET_FILE SECRET SECRET_FILE SLOTS SNAPSHOT_BYTES SUPERVISED TAGS TASK_ATTEMPT TASK_ID
    TASK_TYPE TLS_CA TLS_CERT TLS_KEY TOKEN TOKENS TOKENS_FILE TOKEN_FILE URL WAIT WORKERS
    WORKER_NUMBER WORKER_PROCESSES WORKER_TAIL
""".split()  # noqa: SIM905 - A list would take a line for each.

log = logging.getLogger(__name__)


def warn_of_misspelt() -> None:
    """Name each unknown variable that nearly matches a known one."""
    names = {name.removeprefix(PREFIX) for name in os.environ if name.startswith(PREFIX)}
    for name in sorted(names.difference(KNOWN)):
        for known in get_close_matches(name, KNOWN, n=1, cutoff=0.75):
            log.warning("ignoring %s%s. Did you mean %s%s?", PREFIX, name, PREFIX, known)


def after_import() -> dict[str, Any]:
    """The current values of the running command's options that are not on its command line.

    A module may have loaded a file of variables, or called `configure`.
    """
    if (context := click.get_current_context(silent=True)) is None:  # As under `manage.py`.
        return {}
    unset: list[click.Parameter] = [
        option
        for option in context.command.params
        if isinstance(option, click.Option) and option.envvar
        if context.get_parameter_source(str(option.name)) is not ParameterSource.COMMANDLINE
    ]
    urls = sources.configured.urls if any(option.name == "url" for option in unset) else ()
    arguments = ["--url", ",".join(urls)] if urls else []
    return click.Command(None, params=unset).make_context(context.info_name, arguments).params
