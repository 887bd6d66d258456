"""Drives etcd3gw or python-etcd3; see clients_long_test.go. Both take only one endpoint."""
import os
import sys
import threading

library, endpoints, password, key = sys.argv[1:]
host, port = endpoints.split(",")[0].split(":")


def say(*words):
    os.write(1, " ".join(map(str, words)).replace("\n", " ").encode() + b"\n")


def watch():
    try:
        for event in client.watch(key, start_revision=1)[0]:
            say("event", len(event["kv"]["value"] if library == "etcd3gw" else event.value))
    except Exception as error:
        say("watch-error", repr(error))


if library == "etcd3gw":
    import etcd3gw

    client = etcd3gw.client(host, int(port), timeout=20)
else:
    import etcd3

    login = {"user": "root", "password": password} if password else {}
    client = etcd3.client(host, int(port), timeout=20, **login)
    # Current grpcio refuses call credentials without TLS. The client also sends its token as metadata.
    client.call_credentials = client.watcher._credentials = None

threading.Thread(target=watch, daemon=True).start()
for line in sys.stdin:
    try:
        client.put(key, "v" * int(line))
        say("read", len(client.get(key)[0]))
    except Exception as error:
        say("error", repr(error))
os._exit(0)
