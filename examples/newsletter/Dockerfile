# The application with Quorate, for the web server and the workers. compose.yml builds it.
ARG BASE_IMAGE=python:3.15-slim
FROM ${BASE_IMAGE}
RUN ["python", "-m", "venv", "/opt/app"]
ENV PATH=/opt/app/bin:/usr/local/bin:/usr/bin:/bin PYTHONUNBUFFERED=1
# The build context is Quorate's repository. In your own project, install Quorate from its URL.
COPY . /quorate
RUN ["pip", "install", "--no-cache-dir", "/quorate[sqlalchemy]", "fastapi", "httpx", "uvicorn"]
WORKDIR /app
COPY examples/newsletter examples/newsletter
# A new volume takes its owner from the directory that it is mounted on.
RUN ["python", "-c", "import os; os.mkdir('/database'); os.chown('/database', 10001, 10001)"]
USER 10001:10001
