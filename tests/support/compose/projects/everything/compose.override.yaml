services:
  web_1:
    environment: [LEVEL=debug]
    ports: ["8080:80", "8082:82"]
    volumes: [./conf/app.conf:/cache:ro]
    tmpfs: !override ["/tmp:size=32m"]
  db:
    healthcheck: {retries: 5}
    platform: !reset null
