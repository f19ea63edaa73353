"""The means to declare resources: fields, responses, routes, problems and OpenAPI."""
