# An unmodified file for `docker stack deploy -c stack.yaml shop`. See ../../web.yaml for the image.
version: "3.8"

services:
  web:
    image: registry.lab:5000/web:1
    ports:
      - {target: 8080, published: 8089}
    networks: [shop]
    secrets: [api_key]
    configs:
      - {source: start_page, target: /www/index.html}
    healthcheck:
      test: [CMD, wget, -q, -O, /dev/null, "http://127.0.0.1:8080/healthz"]
      interval: 2s
    stop_grace_period: 1s
    deploy:
      replicas: 2
      update_config: {parallelism: 1, order: start-first, failure_action: rollback}
      resources:
        limits: {cpus: "0.5", memory: 64M}
        reservations: {cpus: "0.05", memory: 16M}
      placement:
        constraints: [node.platform.os == linux]
        preferences:
          - spread: node.hostname

  agent:
    image: registry.lab:5000/web:1
    networks: [shop]
    stop_grace_period: 1s
    deploy:
      mode: global

networks:
  shop: {driver: overlay}
secrets:
  api_key: {external: true}
configs:
  start_page: {file: ./index.html}
