import java.io.DataInputStream;
import java.io.DataOutputStream;
import java.io.IOException;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.function.Consumer;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.common.message.*;
import org.apache.kafka.common.message.StreamsGroupHeartbeatRequestData.*;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.requests.*;

/** Sends unusual requests of streams groups to the only broker at HOST:PORT, and prints one line for each answer. */
public final class Questions {
    private static Socket socket;
    private static int groups;

    public static void main(String[] arguments) throws Exception {
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", arguments[0]))) {
            admin.createTopics(List.of(topic("two", 2), topic("three", 3))).all().get();
            // This waits for the coordinators.
            for (int group = 0; group < 50; group++) {
                admin.listConsumerGroupOffsets("g" + group).all().get();
            }
        }
        String[] address = arguments[0].split(":");
        socket = new Socket(address[0], Integer.parseInt(address[1]));
        wrongJoins();
        topologies();
        members();
        staticMembers();
    }

    private static void wrongJoins() throws IOException {
        first("no member id", it -> it.setMemberId(""));
        first("blank group id", it -> it.setGroupId(" "));
        first("empty instance id", it -> it.setInstanceId(""));
        first("no rebalance timeout", it -> it.setRebalanceTimeoutMs(-1));
        first("no topology", it -> it.setTopology(null));
        first("no list of tasks", it -> it.setActiveTasks(null));
        first("join with tasks", it -> it.setStandbyTasks(tasks(0)));
        first("no process id", it -> it.setProcessId(null));
        first("topology without a join", it -> it.setMemberEpoch(1));
        first("epoch -3", it -> it.setMemberEpoch(-3).setTopology(null));
        first("static leave without an instance", it -> it.setMemberEpoch(-2).setTopology(null));
        first("unknown group", it -> it.setMemberEpoch(1).setTopology(null));
        first("leave of an unknown group", it -> it.setMemberEpoch(-1).setTopology(null));
    }

    private static void topologies() throws IOException {
        var joined = new CopartitionGroup().setSourceTopics(List.of((short) 0, (short) 1));
        part("pattern", it -> it.setSourceTopicRegex(List.of("t.*")));
        part("internal source", it -> it.setSourceTopics(List.of("__consumer_offsets")));
        part("wrong name", it -> it.setSourceTopics(List.of("a b")));
        part("missing source", it -> it.setSourceTopics(List.of("two", "none")));
        part("no source", it -> it.setSourceTopics(List.of()));
        part("sources of two sizes", it -> it.setSourceTopics(List.of("two", "three")));
        part("join of two sizes", it -> it.setSourceTopics(List.of("two", "three")).setCopartitionGroups(List.of(joined)));
        part("copartition group with a wrong index", it -> it.setCopartitionGroups(List.of(joined)));
        part("changelog with partitions", it -> it.setStateChangelogTopics(List.of(internal("c").setPartitions(2))));
        part("changelog of another size", it -> it.setStateChangelogTopics(List.of(internal("three"))));
        part("source as changelog", it -> it.setStateChangelogTopics(List.of(internal("two"))));
        part("missing changelog", it -> it.setStateChangelogTopics(List.of(internal("changes"))));
        part("repartition without a writer", it -> it.setRepartitionSourceTopics(List.of(internal("r"))));
        first("no subtopologies", it -> it.topology().subtopologies().clear());
        first("two subtopologies with one id", it -> it.topology().subtopologies().add(reading("0", "three")));
        first("topic that is read twice", it -> it.topology().subtopologies().add(reading("1", "two")));
    }

    private static void members() throws IOException {
        groups++;
        int alone = ask("first member", join("a")).memberEpoch();
        int both = ask("second member", join("b")).memberEpoch();
        describe("describe a rebalance");
        ask("heartbeat with a later epoch", plain("a", both + 1));
        ask("unknown member", plain("c", alone));
        ask("unknown task", running("a", alone, 7));
        ask("one list of tasks", plain("a", alone).setActiveTasks(tasks(0)));
        ask("revocation", running("a", alone, 0, 1));
        ask("heartbeat after a lost assignment", running("a", alone, 0, 1));
        commit("commit of another member's task", "b", both, 9);
        commit("commit in an old version", "a", alone, 8);
        commit("commit without a member", "", -1, 9);
        commit("commit in a later epoch", "a", both, 9);
        commit("commit of a member", "a", alone, 9);
        var changed = join("c");
        changed.topology().subtopologies().add(reading("1", "three"));
        ask("other topology", changed);
        changed.topology().setEpoch(1);
        ask("newer topology", changed);
        ask("leave with a shutdown", plain("a", -1).setShutdownApplication(true));
        ask("heartbeat after a shutdown", running("b", both));
        ask("leave", plain("b", -1));
        describe("describe an empty group");
        ask("other topology in an empty group", changed);
        var consumer = new ConsumerGroupHeartbeatRequestData().setGroupId(group()).setMemberId("c").setRebalanceTimeoutMs(1000)
                .setSubscribedTopicNames(List.of("two")).setTopicPartitions(List.of());
        System.out.println("consumer in an empty group: " + call(consumer, 1).errorCounts());
        var update = new StreamsGroupTopologyDescriptionUpdateRequestData().setGroupId(group()).setMemberId("a");
        System.out.println("description: " + call(update, 0).errorCounts());
        groups++;
        describe("describe an unknown group");
    }

    private static void staticMembers() throws IOException {
        var newer = join("a").setInstanceId("i");
        newer.topology().setEpoch(1);
        int epoch = ask("static member", newer).memberEpoch();
        ask("instance in use", join("b").setInstanceId("i"));
        ask("unknown instance", plain("a", epoch).setInstanceId("j"));
        ask("static leave", plain("a", -2).setInstanceId("i"));
        ask("return with an older topology", join("b").setInstanceId("i"));
        ask("replaced member", plain("a", epoch).setInstanceId("i"));
    }

    private static NewTopic topic(String name, int partitions) {
        return new NewTopic(name, partitions, (short) 1);
    }

    private static String group() {
        return "g" + groups;
    }

    private static TopicInfo internal(String name) {
        return new TopicInfo().setName(name);
    }

    private static Subtopology reading(String id, String topic) {
        return new Subtopology().setSubtopologyId(id).setSourceTopics(List.of(topic));
    }

    private static List<TaskIds> tasks(Integer... partitions) {
        return partitions.length == 0 ? List.of() : List.of(new TaskIds().setSubtopologyId("0").setPartitions(List.of(partitions)));
    }

    private static StreamsGroupHeartbeatRequestData plain(String member, int epoch) {
        return new StreamsGroupHeartbeatRequestData().setGroupId(group()).setMemberId(member).setMemberEpoch(epoch);
    }

    private static StreamsGroupHeartbeatRequestData running(String member, int epoch, Integer... partitions) {
        return plain(member, epoch).setActiveTasks(tasks(partitions)).setStandbyTasks(tasks()).setWarmupTasks(tasks());
    }

    private static StreamsGroupHeartbeatRequestData join(String member) {
        var topology = new Topology().setSubtopologies(new ArrayList<>(List.of(reading("0", "two"))));
        return running(member, 0).setRebalanceTimeoutMs(60000).setProcessId(member).setTopology(topology);
    }

    /** Sends a changed join to a new group. */
    private static void first(String question, Consumer<StreamsGroupHeartbeatRequestData> change) throws IOException {
        groups++;
        var request = join("a");
        change.accept(request);
        ask(question, request);
    }

    private static void part(String question, Consumer<Subtopology> change) throws IOException {
        first(question, it -> change.accept(it.topology().subtopologies().get(0)));
    }

    private static StreamsGroupHeartbeatResponseData ask(String question, StreamsGroupHeartbeatRequestData request) throws IOException {
        var answer = (StreamsGroupHeartbeatResponseData) call(request, 1).data();
        var tasks = answer.activeTasks() == null ? null : answer.activeTasks().stream().mapToInt(it -> it.partitions().size()).sum();
        System.out.printf("%s: %s, epoch %d, tasks %s, %s%n", question, Errors.forCode(answer.errorCode()), answer.memberEpoch(), tasks,
                answer.status());
        return answer;
    }

    private static void describe(String question) throws IOException {
        var request = new StreamsGroupDescribeRequestData().setGroupIds(List.of(group())).setIncludeTopologyDescription(true);
        var group = ((StreamsGroupDescribeResponseData) call(request, 1).data()).groups().get(0);
        int members = group.members().size();
        System.out.println(question + ": " + members + " members, " + group.setMembers(List.of()));
    }

    private static void commit(String question, String member, int epoch, int version) throws IOException {
        var partition = new OffsetCommitRequestData.OffsetCommitRequestPartition().setCommittedOffset(1);
        var topic = new OffsetCommitRequestData.OffsetCommitRequestTopic().setName("two").setPartitions(List.of(partition));
        var request = new OffsetCommitRequestData().setGroupId(group()).setMemberId(member).setGenerationIdOrMemberEpoch(epoch);
        System.out.println(question + ": " + call(request.setTopics(List.of(topic)), version).errorCounts());
    }

    private static AbstractResponse call(ApiMessage request, int version) throws IOException {
        var header = new RequestHeader(ApiKeys.forId(request.apiKey()), (short) version, "questions", 1);
        ByteBuffer frame = RequestUtils.serialize(header.data(), header.headerVersion(), request, (short) version);
        var out = new DataOutputStream(socket.getOutputStream());
        out.writeInt(frame.remaining());
        out.write(frame.array(), frame.position(), frame.remaining());
        var in = new DataInputStream(socket.getInputStream());
        return AbstractResponse.parseResponse(ByteBuffer.wrap(in.readNBytes(in.readInt())), header);
    }
}
