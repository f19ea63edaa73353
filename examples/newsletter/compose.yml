# Adds the application to Quorate's three nodes, and gives the workers its handlers.
# In the root of the repository:
#
#   docker compose -f docker-compose.yml -f examples/newsletter/compose.yml up

x-app: &app
  image: quorate-newsletter:local
  build:
    context: .
    dockerfile: examples/newsletter/Dockerfile
    args:
      BASE_IMAGE: ${BASE_IMAGE:-python:3.15-slim}
  init: true
  environment:
    QUORATE_URL: http://node1:5000,http://node2:5000,http://node3:5000
    NEWSLETTER_DATABASE: sqlite:////database/newsletter.db?timeout=30
  volumes: ["database:/database"]
  networks: [http]

services:
  # These two run once at each deployment. They create the tables, the limit and the schedule.
  tables:
    <<: *app
    command: [python, -m, examples.newsletter.database]

  settings:
    <<: *app
    command: [quorate, apply, examples.newsletter.tasks, --application, newsletter, --prune, --patience, "300"]
    depends_on: [node1, node2, node3]

  worker:
    <<: *app
    command: [quorate, worker, examples.newsletter.tasks]
    depends_on:
      tables: {condition: service_completed_successfully}

  web:
    <<: *app
    command: [uvicorn, "examples.newsletter.web:app", --host, 0.0.0.0]
    restart: unless-stopped
    ports: ["127.0.0.1:${WEB_PORT:-8000}:8000"]
    depends_on:
      tables: {condition: service_completed_successfully}

volumes:
  database:
