services:
  web:
    build: web
    image: ${ID}-web
    command: httpd -f -p 8000 -h /www
    ports: ["127.0.0.1:${PORT}:8000"]
    volumes: ["./texts:/texts:ro"]
    secrets: [password]
    user: "4321:8765"
    restart: unless-stopped
    depends_on:
      migrate: { condition: service_completed_successfully }
      cache: { condition: service_started }
  migrate:
    image: ${ID}-postgres
    entrypoint: [sh, -c, "PGPASSWORD=$$(cat /run/secrets/password) psql -h db -U postgres -v ON_ERROR_STOP=1 -f /schema.sql"]
    volumes: ["./schema.sql:/schema.sql:ro"]
    secrets: [password]
    depends_on:
      db: { condition: service_healthy }
  db:
    image: ${ID}-postgres
    volumes: ["data:/var/lib/postgresql/data"]
    secrets: [password]
    restart: unless-stopped
    stop_signal: SIGINT
    healthcheck: { test: pg_isready -h 127.0.0.1, interval: 1s, retries: 100 }
  cache:
    image: ${ID}-redis
    restart: unless-stopped
    networks: { default: { aliases: [redis] } }
volumes:
  data:
secrets:
  password: { file: password.txt }
