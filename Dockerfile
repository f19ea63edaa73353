# One image for nodes, workers and the command line. No RUN uses a shell, because the base image may
# have none: scripts/base-image builds such an image on hosts that cannot reach an image registry.
ARG BASE_IMAGE=python:3.12-slim

FROM ${BASE_IMAGE} AS build
RUN ["python", "-m", "venv", "/opt/quorate"]
WORKDIR /source
# Compiling the busiest modules takes some minutes. `auto` compiles them if the base image has a C
# compiler or can install one, `1` fails otherwise, and `0` leaves them interpreted.
ARG QUORATE_COMPILED=auto
# A wheel in dist/ to install instead of the sources. Then nothing is compiled here.
ARG WHEEL=
COPY scripts/image.py scripts/image.py
RUN ["python", "scripts/image.py", "compiler"]
# Dependencies seldom change. They are installed first, so that a change of the source does not
# install them again.
COPY pyproject.toml ./
RUN ["/opt/quorate/bin/python", "scripts/image.py", "dependencies"]
# .dockerignore lists the files.
COPY . .
RUN ["/opt/quorate/bin/python", "scripts/image.py", "quorate"]
RUN ["/opt/quorate/bin/python", "-m", "pip", "uninstall", "--yes", "setuptools", "pip"]

FROM ${BASE_IMAGE}
COPY --from=build /opt/quorate /opt/quorate
# The container cannot write to its own file system, so modules are compiled to bytecode here.
RUN ["/opt/quorate/bin/python", "-c", "import quorate.cli.commands.node, quorate.cli.commands.worker, quorate.chaos.lab.bug_injection, quorate.chaos.lab.disk_corruption, quorate.worker.builtin_tasks"]
# A new volume takes its owner from the directory that it is mounted on.
RUN ["python", "-c", "import os\nfor name in ('/backups', '/data', '/secret'):\n    os.makedirs(name)\n    os.chown(name, 10001, 10001)"]
ENV PATH=/opt/quorate/bin:/usr/local/bin:/usr/bin:/bin PYTHONUNBUFFERED=1
USER 10001:10001
WORKDIR /data
ENTRYPOINT ["quorate"]
CMD ["--help"]
