"""The Python client: sends requests to any node of a cluster, and retries on the next one."""
