"""The output and the logs of tasks."""
