"""The resources of the API, each with its fields, responses, routes and handlers."""
