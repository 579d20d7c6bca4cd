# One Grapevine node that collects the logs of all containers on this host. See `grapevine help compose`.
name: grapevine

services:
  grapevine:
    image: ${IMAGE:-localhost/grapevine:0.8.0}
    command: [serve, --agent]
    environment:
      GRAPEVINE_AGENT_CONFIG_FILE: /agent.yml
      GRAPEVINE_LIMITS_RETENTION_PERIOD: 30d
      # Replace this with a users file before you publish the port on another address.
      # Give log shippers the `push` permission, and Prometheus `metrics`.
      GRAPEVINE_HTTP_WITHOUT_AUTH: anyone who reaches it may read and write
    ports: ["127.0.0.1:${HTTP_PORT:-3100}:3100"]
    configs: [agent.yml]
    volumes:
      - data:/data
      - type: bind
        source: ${DOCKER_SOCKET:-/var/run/docker.sock}
        target: /docker.sock
        bind: {create_host_path: false}
    # Root owns the socket, and the ID of its group differs between hosts.
    user: "0:0"
    cap_drop: [ALL]
    cap_add: [CHOWN, DAC_OVERRIDE, FOWNER] # The volume belongs to the user of the image.
    security_opt: [no-new-privileges]
    mem_limit: 1g
    healthcheck: {test: [CMD, grapevine, labels], interval: 10s, start_period: 5m}
    stop_grace_period: 90s
    restart: unless-stopped

volumes:
  data:

configs:
  agent.yml:
    content: |
      scrape_configs:
        - job_name: containers
          docker_sd_configs: [{host: "unix:///docker.sock", refresh_interval: 1s}]
          relabel_configs:
            - {target_label: job, replacement: docker}
            - {target_label: container, source_labels: [__meta_docker_container_name], regex: "/(.*)"}
            - {target_label: project, source_labels: [__meta_docker_container_label_com_docker_compose_project]}
            - {target_label: service, source_labels: [__meta_docker_container_label_com_docker_compose_service]}
            - {target_label: stream, source_labels: [__meta_docker_container_log_stream]}
