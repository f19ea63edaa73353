"""Crash tests: a test runs once for each point at which its handlers can be interrupted."""
