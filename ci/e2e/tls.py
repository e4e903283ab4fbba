"""Certificates from OpenSSL, and the settings of a server that uses them."""

import subprocess

from .ensemble import SECURE


def openssl(directory, name, key, certificate, *options):
    curve = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2"]
    files = ["-subj", f"/O=An, Org/CN={name}", "-keyout", key, "-out", certificate]
    subprocess.run(
        ["openssl", "req", "-x509", *curve, *files, *options],
        cwd=directory,
        check=True,
        stderr=subprocess.DEVNULL,
    )


def certificate(directory, name, signer):
    """Writes NAME.pem: a key and a certificate signed by SIGNER."""
    signed = ["-CA", f"{signer}.crt", "-CAkey", f"{signer}.key"]
    says = ["-addext", "basicConstraints=CA:FALSE", "-addext", "subjectAltName=IP:127.0.0.1"]
    openssl(directory, name, f"{name}.pem", "own", *signed, *says)
    with open(directory / f"{name}.pem", "a") as keys:
        keys.write((directory / "own").read_text())


def create_ca(directory, name):
    """Creates the CA NAME.crt and a certificate of the same name."""
    openssl(directory, name, f"{name}.key", f"{name}.crt")
    certificate(directory, name, name)


def start_with_tls(ensemble, server, keys, settings=()):
    """Starts a server with client and quorum TLS. It presents KEYS.pem and trusts good.crt, in the ensemble's directory."""
    lines = [
        f"secureClientPort={SECURE + server.id}",
        "secureClientPortAddress=127.0.0.1",
        "tickTime=500",
        "sslQuorum=true",
        "client.portUnification=true",
        "maxClientCnxns=0",
    ]
    for prefix in ("ssl.", "ssl.quorum."):
        lines.append(f"{prefix}keyStore.location={ensemble.directory}/{keys}.pem")
        lines.append(f"{prefix}trustStore.location={ensemble.directory}/good.crt")
    server.configure(ensemble.initial_members, [*lines, *settings]).start()
