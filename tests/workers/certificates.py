"""Self-signed certificates for the loopback host."""

import subprocess

from replicas import HOST


def new_certificate(directory, name):
    cert, key = str(directory / f"{name}.crt"), str(directory / f"{name}.key")
    command = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc"]
    for extension in (f"subjectAltName=IP:{HOST},DNS:localhost", "basicConstraints=critical,CA:FALSE"):
        command += ["-addext", extension]
    subprocess.run([*command, "-subj", f"/CN={name}", "-out", cert, "-keyout", key], check=True)
    return cert, key
