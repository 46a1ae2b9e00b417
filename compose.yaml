# A cluster on this machine: Postgres, RabbitMQ, a scheduler and two agents. See docs/guides/containers.md.
name: flowctl

x-flowctl: &flowctl
  # The service `scheduler` builds it.
  image: localhost/flowctl
  # Removes the processes that a killed worker leaves behind.
  init: true
  restart: unless-stopped
  environment:
    # The servers write their URLs to this folder.
    CREDENTIALS_DIRECTORY: /logins
    FLOWCTL_SECRET_KEYS: /var/lib/flowctl/keys/secret.keys
  volumes: ["keys:/var/lib/flowctl/keys", "logins:/logins:ro", "running:/running"]
  # The lock shows the servers that this daemon runs.
  entrypoint:
    - sh
    - -c
    - |
      trap exit TERM
      until test -s /logins/flowctl.state && test -s /logins/flowctl.broker; do sleep 1; done
      exec flock --shared --no-fork /running "$$0" "$$@"
  # Images that podman-compose builds lack the one of the Containerfile.
  healthcheck:
    test: [CMD, python, -c, "import urllib.request; urllib.request.urlopen('http://127.0.0.1:8080/health', timeout=5)"]
    start_period: 20s

x-agent: &agent
  <<: *flowctl
  pull_policy: never
  depends_on: [scheduler]
  # With these rights, the agent runs each app as a user of its own. Apps get none of them.
  user: "0"
  cap_drop: [ALL]
  cap_add: [CHOWN, DAC_OVERRIDE, FOWNER, KILL, SETGID, SETUID, SYS_PTRACE]
  # At least 15 seconds more than --drain-timeout, the time that running calls have to end.
  stop_grace_period: 60s

# podman-compose stops all services at once, whatever they depend on. So a server waits for the end of the daemons.
x-server: &server
  entrypoint:
    - sh
    - -c
    - |
      docker-entrypoint.sh "$$0" "$$@" &
      server=$$!
      # Tasks reach the servers. So each gets a random password, in a folder that no app can open.
      test -s "/logins/flowctl.$$SETTING" || (
        set -e
        umask 077
        chmod 700 /logins
        export PASSWORD=$$(od -An -N24 -tx1 /dev/urandom | tr -d ' \n')
        until sh -ec "$$SET_PASSWORD" > /dev/null 2>&1; do sleep 1; done
        echo "$$URL" | sed "s/PASSWORD/$$PASSWORD/" > "/logins/new.$$SETTING"
        chown 1000 /logins "/logins/new.$$SETTING"
        mv "/logins/new.$$SETTING" "/logins/flowctl.$$SETTING"
      ) &
      stop() {
        timeout 60 flock /running true
        kill -s "$$1" "$$server"
        wait "$$server"
        exit
      }
      trap 'stop INT' INT
      trap 'stop TERM' TERM
      wait "$$server"
  stop_grace_period: 90s

services:
  postgres:
    <<: *server
    image: ${POSTGRES_IMAGE:-docker.io/library/postgres:15}
    command: postgres
    environment:
      POSTGRES_USER: flowctl
      # It is replaced before any daemon starts.
      POSTGRES_PASSWORD: flowctl
      SETTING: state
      URL: postgresql://flowctl:PASSWORD@postgres/flowctl?sslmode=disable
      SET_PASSWORD: psql postgresql://flowctl:flowctl@127.0.0.1/flowctl -c "ALTER ROLE flowctl PASSWORD '$$PASSWORD'"
      # Images of Postgres 18 and newer have another default.
      PGDATA: /var/lib/postgresql/data
    ports: ["127.0.0.1:${POSTGRES_PORT:-5432}:5432"]
    volumes: ["postgres:/var/lib/postgresql/data", "logins:/logins", "running:/running"]

  rabbitmq:
    <<: *server
    image: ${RABBITMQ_IMAGE:-docker.io/library/rabbitmq:3.13}
    command: rabbitmq-server
    # The folder with the queues is named after the host.
    hostname: rabbitmq
    environment:
      RABBITMQ_DEFAULT_USER: flowctl
      RABBITMQ_DEFAULT_PASS: flowctl
      SETTING: broker
      URL: amqp://flowctl:PASSWORD@rabbitmq/?verify=verify_none
      # Before the server has made its cookie, the command would make one that only root can read.
      SET_PASSWORD: test -s /var/lib/rabbitmq/.erlang.cookie; rabbitmqctl change_password flowctl "$$PASSWORD"
    ports: ["127.0.0.1:${RABBITMQ_PORT:-5672}:5672"]
    volumes: ["rabbitmq:/var/lib/rabbitmq", "logins:/logins", "running:/running"]

  scheduler:
    <<: *flowctl
    build:
      context: .
      dockerfile: Containerfile
    depends_on: [postgres, rabbitmq]
    command:
      - sh
      - -ec
      - |
        until flowctl db migrate; do sleep 1; done
        test -s "$$FLOWCTL_SECRET_KEYS" || flowctl secret new-key
        exec schedulerd --name scheduler --port 8080

  # Prints the context for your machine: docker compose --profile context run --rm -T context | flowctl context import --use
  context:
    <<: *flowctl
    profiles: [context]
    pull_policy: never
    restart: "no"
    command:
      - sh
      - -ec
      - |
        echo "[contexts.compose]"
        sed 's|@.*|@127.0.0.1:${POSTGRES_PORT:-5432}/flowctl"|; s/^/state = "/' /logins/flowctl.state
        sed 's|@.*|@127.0.0.1:${RABBITMQ_PORT:-5672}/"|; s/^/broker = "/' /logins/flowctl.broker

  # Both agents are on this machine, so each offers a part of it.
  agent1:
    <<: *agent
    command: agentd --name agent1 --slots 2 --memory 1GB --port 8080 --stop-workers --drain-timeout 30

  agent2:
    <<: *agent
    command: agentd --name agent2 --slots 2 --memory 1GB --port 8080 --stop-workers --drain-timeout 30

volumes:
  postgres:
  rabbitmq:
  # The keys that decrypt secrets.
  keys:
  # The URLs of the servers, with their passwords.
  logins:
  # Empty; only its lock is used.
  running:
