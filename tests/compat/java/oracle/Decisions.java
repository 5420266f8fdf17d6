import java.net.InetAddress;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.acl.AclOperation;
import org.apache.kafka.common.acl.AclPermissionType;
import org.apache.kafka.common.metrics.Metrics;
import org.apache.kafka.common.metrics.internals.PluginMetricsImpl;
import org.apache.kafka.common.network.ClientInformation;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.requests.RequestContext;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.common.resource.PatternType;
import org.apache.kafka.common.resource.Resource;
import org.apache.kafka.common.resource.ResourcePattern;
import org.apache.kafka.common.resource.ResourceType;
import org.apache.kafka.common.security.auth.KafkaPrincipal;
import org.apache.kafka.common.security.auth.SecurityProtocol;
import org.apache.kafka.common.utils.internals.AppInfoParser;
import org.apache.kafka.metadata.authorizer.StandardAcl;
import org.apache.kafka.metadata.authorizer.StandardAuthorizer;
import org.apache.kafka.security.authorizer.AclEntry;
import org.apache.kafka.server.authorizer.Action;
import org.apache.kafka.server.authorizer.AuthorizationResult;

/**
 * Prints random ACLs and questions with the answers of Kafka's authorizer. The arguments are the seed and the number of sets.
 * crates/security/tests/kafka_decisions.rs describes the format and replays the questions.
 */
final class Decisions {
    private static final int QUESTIONS_PER_SET = 50;
    private static final int MAX_ACLS_PER_SET = 20;
    /** ACLs name only the first three: Java prints the last one as the first. */
    private static final List<String> HOSTS = List.of("10.0.0.1", "10.0.0.12", "fd00:0:0:0:0:0:0:1", "::ffff:10.0.0.1");

    private final Random random;

    private Decisions(long seed) {
        random = new Random(seed);
    }

    public static void main(String[] args) throws Exception {
        print("# Answers of StandardAuthorizer in Apache Kafka", AppInfoParser.getVersion(), "for the seed", args[0]);
        print("hosts", String.join(" ", HOSTS));
        Decisions decisions = new Decisions(Long.parseLong(args[0]));
        for (int set = 0; set < Integer.parseInt(args[1]); set++) {
            decisions.printSet();
        }
    }

    private void printSet() throws Exception {
        boolean allowEveryone = oneIn(3);
        String superUsers = pick(List.of("User:s", "User:t", "User:t;User:s"));
        print("set", allowEveryone, superUsers);
        // Two types in a set make its ACLs overlap often.
        List<ResourceType> types = List.of(ResourceType.TOPIC,
                pick(List.of(ResourceType.TOPIC, ResourceType.GROUP, ResourceType.CLUSTER, ResourceType.TRANSACTIONAL_ID)));
        Set<StandardAcl> acls = new LinkedHashSet<>();
        for (int left = random.nextInt(MAX_ACLS_PER_SET + 1); left > 0; left--) {
            acls.add(acl(pick(types)));
        }
        try (Metrics metrics = new Metrics(); StandardAuthorizer authorizer = new StandardAuthorizer()) {
            authorizer.configure(Map.of("super.users", superUsers, "allow.everyone.if.no.acl.found", allowEveryone));
            authorizer.withPluginMetrics(new PluginMetricsImpl(metrics, Map.of()));
            for (StandardAcl acl : acls) {
                authorizer.addAcl(Uuid.randomUuid(), acl);
                print(acl.permissionType(), acl.kafkaPrincipal().getName(), acl.host(), acl.operation().code(),
                        acl.resourceType().code(), acl.resourceName(), acl.patternType().code());
            }
            authorizer.completeInitialLoad();
            for (int question = 0; question < QUESTIONS_PER_SET; question++) {
                printQuestion(authorizer, pick(types));
            }
        }
    }

    private StandardAcl acl(ResourceType type) {
        PatternType pattern = oneIn(2) ? PatternType.LITERAL : PatternType.PREFIXED;
        String name = name(type);
        if (pattern == PatternType.PREFIXED) {
            name = name.substring(0, 1 + random.nextInt(name.length()));
        } else if (oneIn(4)) {
            name = "*";
        }
        return new StandardAcl(type, name, pattern, "User:" + (oneIn(2) ? "*" : user()),
                oneIn(4) ? pick(HOSTS.subList(0, 3)) : "*", oneIn(3) ? AclOperation.ALL : operation(type),
                oneIn(4) ? AclPermissionType.DENY : AclPermissionType.ALLOW);
    }

    private void printQuestion(StandardAuthorizer authorizer, ResourceType type) throws Exception {
        String user = user();
        int host = random.nextInt(HOSTS.size());
        RequestContext caller = new RequestContext(new RequestHeader(ApiKeys.METADATA, (short) 0, "", 0), "",
                InetAddress.getByName(HOSTS.get(host)), new KafkaPrincipal(KafkaPrincipal.USER_TYPE, user),
                new ListenerName("SSL"), SecurityProtocol.SSL, ClientInformation.EMPTY, false);
        if (oneIn(10)) {
            // WRITE is the only operation for which a broker asks this question.
            print(sign(authorizer.authorizeByResourceType(caller, AclOperation.WRITE, ResourceType.TOPIC)), user, host);
            return;
        }
        AclOperation operation = operation(type);
        String name = name(type);
        Action action = new Action(operation, new ResourcePattern(type, name, PatternType.LITERAL), 1, false, false);
        print(sign(authorizer.authorize(caller, List.of(action)).get(0)), user, host, operation.code(), type.code(), name);
    }

    private String user() {
        return pick(oneIn(5) ? List.of("s", "U", "uv", "ANONYMOUS") : List.of("u", "v"));
    }

    /** dlog does not serve two-phase commits, and refuses ACLs for them. */
    private AclOperation operation(ResourceType type) {
        return pick(AclEntry.supportedOperations(type).stream().filter(it -> it != AclOperation.TWO_PHASE_COMMIT).sorted().toList());
    }

    /** Short names from few letters, so that many are prefixes of others. */
    private String name(ResourceType type) {
        if (type == ResourceType.CLUSTER) {
            return Resource.CLUSTER_NAME;
        }
        List<String> rare = type == ResourceType.TOPIC ? List.of("A", ".") : List.of("*", "\u0436");
        StringBuilder name = new StringBuilder();
        for (int left = 1 + random.nextInt(3); left > 0; left--) {
            name.append(pick(oneIn(8) ? rare : List.of("a", "a", "b")));
        }
        return name.toString();
    }

    private boolean oneIn(int cases) {
        return random.nextInt(cases) == 0;
    }

    private <T> T pick(List<T> values) {
        return values.get(random.nextInt(values.size()));
    }

    private static String sign(AuthorizationResult result) {
        return result == AuthorizationResult.ALLOWED ? "+" : "-";
    }

    private static void print(Object... fields) {
        System.out.println(String.join(" ", List.of(fields).stream().map(String::valueOf).toList()));
    }
}
