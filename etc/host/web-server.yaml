# The additions to compose.yaml for each value of SORA_WEB_SERVER.
services:
  web-server-none:
    ports:
      - "80:80"
      - "443:443"

  # Clients of port 8444 may name any address as their own, so never open it to other machines.
  web-server-machine:
    ports:
      - "127.0.0.1:8403:8403"
      - "127.0.0.1:8444:8444"
    volumes: &certificates
      - /var/lib/sora-host/tls:/var/lib/sora-host/tls

  web-server-container:
    networks:
      default:
        aliases: [sora-mail]
    volumes: *certificates
