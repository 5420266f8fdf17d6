"""How a client reaches the broker: in plain text, or with TLS and a login if COMPAT_CA names a certificate authority.

The version of TLS is not set here, because librdkafka has no setting for it. OpenSSL reads it from the file that OPENSSL_CONF
names."""

import os
import ssl

CA = os.environ.get("COMPAT_CA")


def librdkafka(bootstrap):
    """For confluent-kafka and kcat."""
    settings = {"bootstrap.servers": bootstrap, "log_level": 3}
    if CA:
        settings |= {"ssl.ca.location": CA} | librdkafka_login()
    return settings


def librdkafka_login() -> dict[str, str]:
    """The settings for a certificate, a token or a password."""
    if folder := os.environ.get("COMPAT_CERTIFICATE"):
        return {
            "security.protocol": "SSL",
            "ssl.certificate.location": f"{folder}/tls.crt",
            "ssl.key.location": f"{folder}/tls.key",
        }
    mechanism, user, password = (os.environ[f"COMPAT_{name}"] for name in ("MECHANISM", "USER", "PASSWORD"))
    sasl = {"security.protocol": "SASL_SSL", "sasl.mechanism": mechanism}
    if mechanism == "OAUTHBEARER":
        return sasl | {
            "sasl.oauthbearer.method": "oidc",
            "sasl.oauthbearer.token.endpoint.url": os.environ["COMPAT_ISSUER"],
            "sasl.oauthbearer.client.id": user,
            "sasl.oauthbearer.client.secret": password,
        }
    return sasl | {"sasl.username": user, "sasl.password": password}


def plain_python(bootstrap):
    """For kafka-python and aiokafka."""
    settings = {"bootstrap_servers": bootstrap}
    if CA:
        settings |= {
            "security_protocol": "SASL_SSL",
            "ssl_context": ssl.create_default_context(cafile=CA),
            "sasl_mechanism": os.environ["COMPAT_MECHANISM"],
            "sasl_plain_username": os.environ["COMPAT_USER"],
            "sasl_plain_password": os.environ["COMPAT_PASSWORD"],
        }
    return settings
