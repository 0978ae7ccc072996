# Every way of writing that is carried out. It is held against Docker Compose and against Kubernetes' own server.
version: "3.9"
name: Every_Thing
include:
  - part/compose.yaml
x-common: &common
  image: example.org/app:${TAG}
  restart: unless-stopped
  environment: &variables
    LEVEL: info
services:
  web_1:
    restart: always
    <<: *common
    container_name: Front
    hostname: web.example.org
    entrypoint: /bin/sh -c
    command: ['echo $$(date) $$$$ $$HOME']
    working_dir: /srv
    environment:
      <<: *variables
      PLAIN: yes
      NUMBER: 1.10
      OCTAL: 0644
      TIME: 22:22
      FLAG: True
      EMPTY: ""
      FROM_SHELL:
      NOWHERE:
      NESTED: ${NOWHERE:-${TAG:+tagged}}-${BLANK-unused}-${BLANK:-used}
    env_file: [app.env, {path: missing.env, required: false}]
    ports:
      - 3000
      - "8080:80"
      - "[::]:8080:80"
      - 9000-9001:7000-7001/udp
      - 9100-9110:7100
      - 192.0.2.1:8443:443
      - {target: 53, published: "5353", protocol: udp, mode: host}
      - {name: Admin, target: 81, published: 8081, app_protocol: http}
    expose: [9999]
    networks:
      front: {aliases: [www.example.org]}
      back:
    links: ["db:database"]
    extra_hosts: ["old:192.0.2.7", "six=[2001:db8::7]"]
    dns_search: example.org
    dns_opt: ["ndots:1", use-vc]
    volumes:
      - data:/data:nocopy
      - {type: volume, source: data, target: /more/, read_only: true, volume: {subpath: more}}
      - /cache
      - ./conf:/etc/app:ro
      - /etc/localtime:/etc/localtime:ro
      - {type: tmpfs, target: /scratch, tmpfs: {size: 1m}}
      - share:/share
    tmpfs: [/run, "/tmp:size=64m"]
    shm_size: 128M
    secrets: [password, {source: token, target: api token, mode: 0400}, outside]
    configs: [{source: motd, target: /etc/motd}]
    labels: [org.example.team=web, org.example.empty]
    annotations: {note: some words}
    depends_on:
      db: {condition: service_healthy, restart: true}
      migrate: {condition: service_completed_successfully}
      debug: {condition: service_started, required: false}
    deploy:
      replicas: ${REPLICAS:-1}
      resources:
        limits: {cpus: "0.50", memory: 1.5g}
        reservations:
          memory: 20M
          devices: [{driver: nvidia, count: 2, capabilities: [gpu]}]
  db:
    extends: {file: base/services.yaml, service: database}
    environment: [POSTGRES_DB=shop]
    networks: [back]
    volumes: [db_data:/var/lib/postgresql/data, data:/export]
    user: "999:999"
    group_add: ["44"]
    read_only: "true"
    init: true
    cap_add: [CAP_NET_ADMIN]
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    sysctls: [net.ipv4.tcp_keepalive_time=60]
    stop_signal: SIGINT
    stop_grace_period: 1m30s
    cpus: 2
    mem_limit: 1g
    platform: linux/amd64
  migrate:
    extends: db
    command: migrate --to "version 2" 'a b' c\ d
    restart: on-failure:3
    healthcheck: {disable: true}
    volumes: !reset []
  agent:
    <<: *common
    network_mode: host
    pid: host
    privileged: true
    volumes: ["/:/host:ro,rslave"]
    pre_stop: [{command: [sync]}]
    deploy:
      mode: global
      labels: {tier: system}
      placement: {constraints: [node.labels.disk != hdd]}
  debug:
    <<: *common
    profiles: [debug]
    stdin_open: true
    tty: true
    pull_policy: always
    network_mode: none
    volumes_from: ["db:ro"]
networks:
  front: {name: edge}
  back: {internal: true}
  unused: {driver: macvlan}
volumes:
  data:
  db_data: {name: database}
  share:
    driver_opts: {type: nfs, o: "addr=192.0.2.9,ro", device: ":/export"}
secrets:
  password: {file: conf/app.conf}
  token: {environment: TAG}
  outside: {external: true, name: From_Vault}
configs:
  motd: {content: "version ${TAG}\n"}
