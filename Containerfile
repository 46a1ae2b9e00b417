# An image with the programs flowctl, agentd and schedulerd. See docs/guides/containers.md.
ARG BASE=docker.io/library/python:3.15-slim

FROM $BASE AS build
RUN python3 -m venv /opt/flowctl && /opt/flowctl/bin/python -m pip install --no-cache-dir uv
WORKDIR /src
# .dockerignore names what this copies.
COPY . .
RUN VIRTUAL_ENV=/opt/flowctl /opt/flowctl/bin/uv pip install --no-cache --compile-bytecode \
    --constraint flowctl/versions.txt '.[api,postgres,s3,uv]'

FROM $BASE
RUN useradd --uid 1000 --user-group --create-home --home-dir /var/lib/flowctl flowctl
# The users that an agent with capabilities gives to apps.
RUN number=60706; while [ $number -le 61183 ]; do \
        echo "flowctl-app-$number:x:$number:$number::/nonexistent:/bin/sh" >> /etc/passwd; \
        echo "flowctl-app-$number:x:$number:" >> /etc/group; \
        number=$((number + 1)); \
    done
COPY --from=build /opt/flowctl /opt/flowctl
ENV PATH=/opt/flowctl/bin:$PATH FLOWCTL_HOME=/var/lib/flowctl
# As a number, so that Kubernetes can tell that it is not root.
USER 1000
WORKDIR /var/lib/flowctl
# A volume for the keys of secrets gets the owner of this folder.
RUN mkdir -m 700 keys
# `flowctl serve` uses this port by default, agentd and schedulerd with `--port 8080`.
HEALTHCHECK --start-period=20s CMD ["python", "-c", \
    "import urllib.request; urllib.request.urlopen('http://127.0.0.1:8080/health', timeout=5)"]
CMD ["flowctl", "--help"]
