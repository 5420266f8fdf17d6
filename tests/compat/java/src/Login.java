import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.Map;

/** How clients reach the broker: in plain text, or with TLS and a login if COMPAT_CA names a certificate authority. */
final class Login {
    private static final String SECURITY = "org.apache.kafka.common.security.";
    private static final Map<String, String> GIVEN = System.getenv();

    private Login() {}

    /** The settings of any client. */
    static Map<String, Object> settings() {
        if (!GIVEN.containsKey("COMPAT_CA")) {
            return Map.of();
        }
        String tls = "TLSv" + GIVEN.get("COMPAT_TLS");
        Map<String, Object> all = new HashMap<>(Map.of(
                "ssl.truststore.type", "PEM", "ssl.truststore.location", GIVEN.get("COMPAT_CA"),
                "ssl.protocol", tls, "ssl.enabled.protocols", tls));
        if (GIVEN.containsKey("COMPAT_CERTIFICATE")) {
            all.putAll(certificate(Path.of(GIVEN.get("COMPAT_CERTIFICATE"))));
            return all;
        }
        String mechanism = GIVEN.get("COMPAT_MECHANISM");
        all.putAll(Map.of("security.protocol", "SASL_SSL", "sasl.mechanism", mechanism));
        all.putAll(switch (mechanism) {
            case "OAUTHBEARER" -> token(GIVEN.get("COMPAT_ISSUER"));
            case "PLAIN" -> password("plain.PlainLoginModule");
            default -> password("scram.ScramLoginModule");
        });
        return all;
    }

    private static Map<String, String> password(String module) {
        return Map.of("sasl.jaas.config", "%s required username=\"%s\" password=\"%s\";".formatted(
                SECURITY + module, GIVEN.get("COMPAT_USER"), GIVEN.get("COMPAT_PASSWORD")));
    }

    private static Map<String, String> token(String issuer) {
        System.setProperty("org.apache.kafka.sasl.oauthbearer.allowed.urls", issuer);
        return Map.of("sasl.jaas.config", SECURITY + "oauthbearer.OAuthBearerLoginModule required;",
                "sasl.login.callback.handler.class", SECURITY + "oauthbearer.OAuthBearerLoginCallbackHandler",
                "sasl.oauthbearer.token.endpoint.url", issuer,
                "sasl.oauthbearer.client.credentials.client.id", GIVEN.get("COMPAT_USER"),
                "sasl.oauthbearer.client.credentials.client.secret", GIVEN.get("COMPAT_PASSWORD"));
    }

    private static Map<String, String> certificate(Path folder) {
        try {
            return Map.of("security.protocol", "SSL", "ssl.keystore.type", "PEM",
                    "ssl.keystore.certificate.chain", Files.readString(folder.resolve("tls.crt")),
                    "ssl.keystore.key", Files.readString(folder.resolve("tls.key")));
        } catch (IOException failure) {
            throw new UncheckedIOException(failure);
        }
    }
}
