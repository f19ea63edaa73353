"""The types of the cluster's responses, such as `Task` and `Queue`. The values are plain dicts."""

from quorate.protocol.types import *  # noqa: F403 - That package lists them.
