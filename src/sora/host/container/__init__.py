"""The volumes of the mail host in a container (`compose.yaml`). Its scripts are in `etc/host`."""
