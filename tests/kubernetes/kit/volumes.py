"""The storage class `local`: a directory for each claim, deleted with it."""

import http.client
import json
import os
import shutil
import ssl
import threading
import time

TLS = ssl.create_default_context(cafile="pki/crt")
TLS.load_cert_chain("pki/crt", "pki/key")


def api(method, path, body=None):
    connection = http.client.HTTPSConnection("127.0.0.1", 6443, context=TLS, timeout=90)
    connection.request(method, path, body and json.dumps(body), {"Content-Type": "application/json"})
    response = connection.getresponse()
    if response.status >= 300 and response.status not in (404, 409):
        raise OSError(f"{method} {path}: {response.read()}")
    return response


def watch(path, changed):
    """Calls `changed` for everything at `path`, and again whenever it changes."""
    while True:
        try:
            for line in api("GET", path + "?watch=1&resourceVersion=0&timeoutSeconds=60"):
                event = json.loads(line)
                if event["type"] in ("ADDED", "MODIFIED"):
                    changed(event["object"])
                elif event["type"] == "ERROR":
                    print(path, event["object"])
        except (OSError, ValueError, http.client.HTTPException) as error:
            print(path, error)
        time.sleep(1)


def provision(claim):
    meta, spec = claim["metadata"], claim["spec"]
    if spec.get("storageClassName") != "local" or spec.get("volumeName") or meta.get("deletionTimestamp"):
        return
    name = "pvc-" + meta["uid"]
    path = os.path.abspath("volumes/" + name)
    os.makedirs(path, exist_ok=True)
    here = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["node"]}]}
    api("POST", "/api/v1/persistentvolumes", {
        "metadata": {"name": name},
        "spec": {
            "storageClassName": "local",
            "capacity": spec["resources"]["requests"],
            "accessModes": spec["accessModes"],
            "claimRef": {key: meta[key] for key in ("namespace", "name", "uid")},
            "local": {"path": path},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [here]}},
        },
    })


def reclaim(volume):
    name = volume["metadata"]["name"]
    if volume["spec"].get("storageClassName") == "local" and volume["status"].get("phase") == "Released":
        shutil.rmtree("volumes/" + name, ignore_errors=True)
        api("DELETE", "/api/v1/persistentvolumes/" + name)


threading.Thread(target=watch, args=("/api/v1/persistentvolumes", reclaim), daemon=True).start()
watch("/api/v1/persistentvolumeclaims", provision)
