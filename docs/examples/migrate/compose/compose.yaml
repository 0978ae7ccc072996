# A website and a private backend. See ../../web.yaml for the image.
name: notes

x-small: &small
  image: ${IMAGE:-registry.lab:5000/web:1}
  stop_grace_period: 1s
  mem_limit: 64m

services:
  # Writes the first note and exits.
  first_note:
    <<: *small
    command: sh -c 'echo "written at $$(date +%s)" >> /data/note'
    networks: [back]
    volumes: [notes:/data]

  note_store:
    <<: *small
    command: httpd -f -v -p 5000 -h /data
    depends_on:
      first_note: {condition: service_completed_successfully}
    healthcheck:
      test: wget -q -O /dev/null http://127.0.0.1:5000/note
      interval: 2s
    networks: [back]
    volumes: [notes:/data]

  site:
    <<: *small
    depends_on:
      note_store: {condition: service_healthy}
    environment:
      STORE: http://note_store:5000
    networks: [front, back]
    ports: ["${PORT:-8088}:8080"]
    secrets: [store_password]
    volumes:
      - ./index.html:/www/index.html:ro
      - scripts:/www/cgi-bin  # initialised from the image

  visitor:
    <<: *small
    command: sleep 3600
    networks: [front]
    profiles: [debug]

networks:
  front:
  back:
volumes:
  notes:
  scripts:
secrets:
  store_password:
    file: ./store_password.txt
