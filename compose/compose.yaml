# The stack as containers: Postgres, RabbitMQ, two schedulers, two workers that run the demo app.
#
#   docker compose -f compose/compose.yaml up --build --wait
#   docker compose -f compose/compose.yaml --profile postgres up --build --wait    # the same without RabbitMQ
#
# Docker publishes the servers on free ports of 127.0.0.1; `docker compose port` shows them, and ROTA_..._PORT fixes them.
# The default passwords are for development only. Elsewhere, set all five ROTA_..._PASSWORD of the service `users`.

name: rota

x-member: &member
  image: ${ROTA_IMAGE:-rota:dev}
  profiles: &default ["", rabbitmq]  # the empty name is active unless you choose a profile
  environment: &settings
    ROTA_STORE: postgresql://rota_owner@postgres:5432/rota
    ROTA_BROKER: amqp://rota_member@rabbitmq:5672/
    # The passwords are separate, because compose cannot escape them for a URL.
    PGPASSWORD: ${ROTA_OWNER_PASSWORD:-rota}
    ROTA_BROKER_PASSWORD: ${ROTA_MEMBER_PASSWORD:-rota}
  init: true
  restart: unless-stopped
  # Longer than ROTA_DRAIN_TIMEOUT (30s), because the runs of a killed member must wait for recovery.
  stop_grace_period: 60s
  depends_on:
    postgres: {condition: service_healthy}
    rabbitmq: {condition: service_healthy}
    grants: {condition: service_completed_successfully}
  healthcheck:
    # Fails if the process needs a restart. It succeeds while Postgres or RabbitMQ is away, and without ROTA_METRICS.
    test: >-
      python -c "import os; from http.client import HTTPConnection;
      host, _, port = (os.environ.get('ROTA_METRICS') or exit()).rpartition(':');
      host = {'': '127.0.0.1', '0.0.0.0': '127.0.0.1', '::': '::1'}.get(host.strip('[]'), host.strip('[]'));
      member = HTTPConnection(host, int(port)); member.request('GET', '/live');
      exit(member.getresponse().status != 200)"
    interval: 10s
    timeout: 10s
    retries: 6
    start_period: 10m  # a worker answers only after it has imported its app

services:
  postgres:
    image: postgres:${ROTA_POSTGRES_VERSION:-17}
    environment:
      POSTGRES_USER: ${ROTA_POSTGRES_USER:-admin}  # a role named rota would put its own tables into Rota's schema
      POSTGRES_PASSWORD: ${ROTA_POSTGRES_PASSWORD:-rota}
      POSTGRES_DB: rota
      TZ: UTC
      # The image's own folder differs between 17 and 18. With this one, a server finds the data of any version, and refuses
      # those of another instead of starting empty.
      PGDATA: /pgdata
    command: ["postgres", "-c", "max_connections=200"]
    ports: ["127.0.0.1:${ROTA_POSTGRES_PORT:-0}:5432"]
    volumes: ["postgres:/pgdata"]
    shm_size: 256mb
    stop_grace_period: 60s
    healthcheck:
      # Check by TCP: during the image's first start, a temporary server answers on the Unix socket.
      test: ["CMD", "pg_isready", "-q", "-h", "127.0.0.1", "-U", "${ROTA_POSTGRES_USER:-admin}", "-d", "rota"]
      interval: 2s
      timeout: 5s
      retries: 30

  rabbitmq:
    image: rabbitmq:${ROTA_RABBITMQ_VERSION:-4-management}
    profiles: *default
    # RabbitMQ stores its data by node name, so without a fixed host name a new container would start empty.
    hostname: rabbitmq
    environment:
      RABBITMQ_DEFAULT_USER: rota
      RABBITMQ_DEFAULT_PASS: ${ROTA_RABBITMQ_PASSWORD:-rota}
      # Delayed retries continue seconds after a broker restart instead of minutes (docs/guides/broker.md).
      RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS: -rabbit dead_letter_worker_publisher_confirm_timeout 5000
    ports:
      - "127.0.0.1:${ROTA_RABBITMQ_PORT:-0}:5672"
      - "127.0.0.1:${ROTA_RABBITMQ_MANAGEMENT_PORT:-0}:15672"
    volumes: ["rabbitmq:/var/lib/rabbitmq"]
    stop_grace_period: 60s
    healthcheck:
      # RabbitMQ opens this port last. `rabbitmq-diagnostics` starts an Erlang VM, and times out on a busy host.
      test: ["CMD", "bash", "-c", ":</dev/tcp/127.0.0.1/5672"]
      interval: 5s
      timeout: 15s
      retries: 60

  users:
    <<: *member
    build: &build  # the other services use the same image
      context: ..
      dockerfile: compose/Dockerfile
    command: ["python", "rights.py", "create"]
    environment:  # only this service logs in as the administrator
      ROTA_STORE: postgresql://admin@postgres:5432/rota
      PGPASSWORD: ${ROTA_POSTGRES_PASSWORD:-rota}
      ROTA_RABBITMQ_PASSWORD: ${ROTA_RABBITMQ_PASSWORD:-rota}
      ROTA_OWNER_PASSWORD: ${ROTA_OWNER_PASSWORD:-rota}
      ROTA_WORKER_PASSWORD: ${ROTA_WORKER_PASSWORD:-rota}
      ROTA_MEMBER_PASSWORD: ${ROTA_MEMBER_PASSWORD:-rota}
    restart: "no"
    depends_on:
      postgres: {condition: service_healthy}
      rabbitmq: {condition: service_healthy}
    healthcheck: {disable: true}

  migrate:
    <<: *member
    command: ["sh", "-c", "rota migrate && python app.py"]
    restart: "no"
    depends_on:
      users: {condition: service_completed_successfully}
    healthcheck: {disable: true}

  grants:
    <<: *member
    command: ["python", "rights.py", "grant"]
    restart: "no"
    depends_on:
      migrate: {condition: service_completed_successfully}
    healthcheck: {disable: true}

  scheduler-1: &scheduler
    <<: *member
    command: ["rota", "scheduler"]

  scheduler-2: *scheduler

  worker-1: &worker
    <<: *member
    command: ["rota", "worker"]
    environment:
      <<: *settings
      ROTA_STORE: postgresql://rota_worker@postgres:5432/rota
      PGPASSWORD: ${ROTA_WORKER_PASSWORD:-rota}

  worker-2: *worker

  # The profile `postgres`.

  alone-setup:
    <<: *member
    profiles: [postgres]
    build: *build
    command: >-
      sh -c 'python rights.py create && export ROTA_STORE=postgresql://rota_owner@postgres:5432/rota PGPASSWORD="$$ROTA_OWNER_PASSWORD"
      && rota migrate && python app.py && python rights.py grant'
    environment:
      ROTA_STORE: postgresql://admin@postgres:5432/rota
      ROTA_BROKER: store
      PGPASSWORD: ${ROTA_POSTGRES_PASSWORD:-rota}
      ROTA_OWNER_PASSWORD: ${ROTA_OWNER_PASSWORD:-rota}
      ROTA_WORKER_PASSWORD: ${ROTA_WORKER_PASSWORD:-rota}
    restart: "no"
    depends_on:
      postgres: {condition: service_healthy}
    healthcheck: {disable: true}

  alone-scheduler: &alone
    <<: *member
    profiles: [postgres]
    command: ["rota", "scheduler"]
    environment:
      ROTA_STORE: postgresql://rota_owner@postgres:5432/rota
      ROTA_BROKER: store
      PGPASSWORD: ${ROTA_OWNER_PASSWORD:-rota}
    depends_on:
      alone-setup: {condition: service_completed_successfully}
    deploy: {replicas: 2}

  alone-worker:
    <<: *alone
    command: ["rota", "worker"]
    environment:
      ROTA_STORE: postgresql://rota_worker@postgres:5432/rota
      ROTA_BROKER: store
      PGPASSWORD: ${ROTA_WORKER_PASSWORD:-rota}

volumes:
  postgres:
  rabbitmq:
