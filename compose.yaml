# A cluster on this machine: Postgres, RabbitMQ, a scheduler and two agents. See docs/guides/containers.md.
name: flowctl

x-flowctl: &flowctl
  # The service `scheduler` builds it.
  image: localhost/flowctl
  # Removes the processes that a killed worker leaves behind.
  init: true
  restart: unless-stopped
  environment:
    FLOWCTL_STATE: postgresql://flowctl:flowctl@postgres/flowctl?sslmode=disable
    FLOWCTL_BROKER: amqp://flowctl:flowctl@rabbitmq/?verify=verify_none
    FLOWCTL_SECRET_KEYS: /var/lib/flowctl/keys/secret.keys
  volumes: ["keys:/var/lib/flowctl/keys", "running:/running"]
  # The lock shows the servers that this daemon runs.
  entrypoint: [flock, --shared, --no-fork, /running]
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
      POSTGRES_PASSWORD: flowctl
      # Images of Postgres 18 and newer have another default.
      PGDATA: /var/lib/postgresql/data
    ports: ["127.0.0.1:${POSTGRES_PORT:-5432}:5432"]
    volumes: ["postgres:/var/lib/postgresql/data", "running:/running"]

  rabbitmq:
    <<: *server
    image: ${RABBITMQ_IMAGE:-docker.io/library/rabbitmq:3.13}
    command: rabbitmq-server
    # The folder with the queues is named after the host.
    hostname: rabbitmq
    environment:
      RABBITMQ_DEFAULT_USER: flowctl
      RABBITMQ_DEFAULT_PASS: flowctl
    ports: ["127.0.0.1:${RABBITMQ_PORT:-5672}:5672"]
    volumes: ["rabbitmq:/var/lib/rabbitmq", "running:/running"]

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
  # Empty; only its lock is used.
  running:
