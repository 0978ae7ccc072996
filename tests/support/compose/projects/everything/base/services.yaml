services:
  database:
    image: postgres:17
    env_file: db.env
    environment: {POSTGRES_USER: shop}
    healthcheck: {test: pg_isready -U $$POSTGRES_USER, interval: 10s, timeout: 1500ms, start_period: 1m}
