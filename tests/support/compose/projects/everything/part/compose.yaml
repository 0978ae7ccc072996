services:
  2nd.cache:
    image: redis:${REDIS_TAG}
    environment: [REDIS_TAG, TAG]
    volumes: [./compose.yaml:/etc/own.yaml:ro]
    deploy:
      replicas: 3
      update_config: {parallelism: 2, delay: 10s, order: start-first}
      placement: {max_replicas_per_node: 1, preferences: [{spread: node.labels.zone}]}
