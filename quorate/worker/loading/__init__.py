"""Finds what a program declares: handlers, resources, middleware, limits and schedules."""
