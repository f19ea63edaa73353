"""What is needed to declare a resource: its routes, their calls, and their OpenAPI document."""
