# Three replicas on one machine, each in its container: to try things out. They share a disk and a power supply, so this
# is no way to keep data safe.
#
#   docker build -f deploy/Dockerfile -t quorate:0.11.0 .
#   docker compose -f deploy/compose.yaml up -d
#   curl -s 127.0.0.1:9091/readyz          (b at 9092, c at 9093; / is the console)
#   docker compose -f deploy/compose.yaml kill --signal KILL a
#
# Clients run in this network and begin at a:2379, b:2379 or c:2379: a client is sent on to the leader by its name, which
# the machine outside cannot resolve. They log in as `docker compose -f deploy/compose.yaml exec a quorate secret login worker`
# prints, or with `operator`. `down` keeps the volumes, `down --volumes` deletes the cluster and its secret.
name: quorate

x-replica: &replica
  image: ${QUORATE_IMAGE:-quorate:0.11.0}
  # At every end, a fault's included; not after `stop`.
  restart: unless-stopped
  # Longer than the longest orderly stop; a stop takes well under a second when nothing hangs.
  stop_grace_period: 60s
  networks:
    - quorate
  depends_on:
    secret:
      condition: service_completed_successfully
  user: "65532:65532"
  read_only: true
  cap_drop:
    - ALL
  security_opt:
    - no-new-privileges:true
  healthcheck:
    # The image has no program for HTTP; bash does.
    test:
      - CMD
      - bash
      - -c
      - >-
        exec 3<>/dev/tcp/127.0.0.1/9091
        && printf 'GET /readyz HTTP/1.0\r\nHost: replica\r\n\r\n' >&3
        && read -r _ code _ <&3
        && [ "$$code" = 200 ]
    interval: 5s
    timeout: 3s
    retries: 3
    start_period: 30s
  environment: &environment
    QUORATE_REPLICAS: a=a,b=b,c=c
    QUORATE_DATA_DIR: /var/lib/quorate/data
    QUORATE_SECRET_FILE: /etc/quorate/cluster-secret/secret
    QUORATE_PROFILE: lan

services:
  # Creates the cluster's secret at the first start.
  secret:
    image: ${QUORATE_IMAGE:-quorate:0.11.0}
    entrypoint: [sh, -c, "test -e secret || quorate secret create secret"]
    working_dir: /var/lib/quorate
    network_mode: none
    user: "65532:65532"
    volumes:
      # A new volume gets the owner that this directory has in the image.
      - secret:/var/lib/quorate
  a:
    <<: *replica
    hostname: a
    environment:
      <<: *environment
      QUORATE_NAME: a
    ports:
      - 127.0.0.1:9091:9091
    volumes:
      # In the short syntax, Compose takes `a:` for a Windows drive.
      - {type: volume, source: a, target: /var/lib/quorate}
      - secret:/etc/quorate/cluster-secret:ro
  b:
    <<: *replica
    hostname: b
    environment:
      <<: *environment
      QUORATE_NAME: b
    ports:
      - 127.0.0.1:9092:9091
    volumes:
      - {type: volume, source: b, target: /var/lib/quorate}
      - secret:/etc/quorate/cluster-secret:ro
  c:
    <<: *replica
    hostname: c
    environment:
      <<: *environment
      QUORATE_NAME: c
    ports:
      - 127.0.0.1:9093:9091
    volumes:
      - {type: volume, source: c, target: /var/lib/quorate}
      - secret:/etc/quorate/cluster-secret:ro

networks:
  quorate: {}

volumes:
  a: {}
  b: {}
  c: {}
  secret: {}
