import java.util.Map;
import java.util.TreeSet;
import org.apache.kafka.clients.admin.Admin;

/** Prints the topics that a token may see: {@code Topics.java BOOTSTRAP TOKEN_FILE}. */
public class Topics {
    private static final String PACKAGE = "org.apache.kafka.common.security.oauthbearer.";

    public static void main(String[] arguments) throws Exception {
        String url = "file:" + arguments[1];
        System.setProperty("org.apache.kafka.sasl.oauthbearer.allowed.urls", url);
        System.setProperty("org.apache.kafka.sasl.oauthbearer.allowed.files", arguments[1]);
        try (Admin admin = Admin.create(Map.of(
                "bootstrap.servers", arguments[0],
                "security.protocol", "SASL_PLAINTEXT",
                "sasl.mechanism", "OAUTHBEARER",
                "sasl.jaas.config", PACKAGE + "OAuthBearerLoginModule required;",
                "sasl.login.callback.handler.class", PACKAGE + "OAuthBearerLoginCallbackHandler",
                "sasl.oauthbearer.token.endpoint.url", url))) {
            new TreeSet<>(admin.listTopics().names().get()).forEach(System.out::println);
        }
    }
}
