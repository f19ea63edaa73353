"""Rates the problems of tasks and workers, for the dashboard, `quorate doctor` and a metric."""
