import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.List;

import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.coordinator.common.runtime.CoordinatorRecord;
import org.apache.kafka.coordinator.group.GroupCoordinatorRecordSerde;
import org.apache.kafka.coordinator.group.generated.*;
import org.apache.kafka.server.common.ApiMessageAndVersion;

/** Writes the records of one streams group (KIP-1071) with Kafka's own classes; one JSON object per line. */
public final class GoldenStreamsGroupRecords {
    private static final GroupCoordinatorRecordSerde SERDE = new GroupCoordinatorRecordSerde();
    private static final List<String> LINES = new ArrayList<>();

    public static void main(String[] args) throws IOException {
        add(new StreamsGroupMemberMetadataKey().setGroupId("g").setMemberId("a"),
            new StreamsGroupMemberMetadataValue().setInstanceId(null).setRackId(null).setClientId("client")
                .setClientHost("/127.0.0.1").setRebalanceTimeoutMs(60000).setTopologyEpoch(4).setProcessId("p")
                .setUserEndpoint(new StreamsGroupMemberMetadataValue.Endpoint().setHost("h").setPort(65000))
                .setClientTags(List.of(new StreamsGroupMemberMetadataValue.KeyValue().setKey("zone").setValue("z"))));
        var changelog = new StreamsGroupTopologyValue.TopicInfo().setName("counts").setReplicationFactor((short) 3)
            .setTopicConfigs(List.of(new StreamsGroupTopologyValue.TopicConfig().setKey("cleanup.policy").setValue("compact")));
        add(new StreamsGroupTopologyKey().setGroupId("g"), new StreamsGroupTopologyValue().setEpoch(4).setSubtopologies(List.of(
            new StreamsGroupTopologyValue.Subtopology().setSubtopologyId("0").setSourceTopics(List.of("topic"))
                .setStateChangelogTopics(List.of(changelog))
                .setCopartitionGroups(List.of(new StreamsGroupTopologyValue.CopartitionGroup().setSourceTopics(List.of((short) 0)))))));
        add(new StreamsGroupMetadataKey().setGroupId("g"),
            new StreamsGroupMetadataValue().setEpoch(7).setMetadataHash(-3).setValidatedTopologyEpoch(4).setLastAssignmentConfigs(
                List.of(new StreamsGroupMetadataValue.LastAssignmentConfig().setKey("num.standby.replicas").setValue("1"))));
        add(new StreamsGroupTargetAssignmentMemberKey().setGroupId("g").setMemberId("a"),
            new StreamsGroupTargetAssignmentMemberValue().setActiveTasks(target(0)).setStandbyTasks(target(1)));
        add(new StreamsGroupTargetAssignmentMetadataKey().setGroupId("g"),
            new StreamsGroupTargetAssignmentMetadataValue().setAssignmentEpoch(7).setAssignmentTimestamp(1700000000123L));
        add(new StreamsGroupCurrentMemberAssignmentKey().setGroupId("g").setMemberId("a"),
            new StreamsGroupCurrentMemberAssignmentValue().setMemberEpoch(6).setPreviousMemberEpoch(5).setState((byte) 2)
                .setActiveTasks(held(0, List.of(3))).setStandbyTasks(held(1, null))
                .setActiveTasksPendingRevocation(held(1, List.of(5))));
        Files.writeString(Path.of(args[0]), "[\n" + String.join(",\n", LINES) + "\n]\n");
    }

    private static List<StreamsGroupTargetAssignmentMemberValue.TaskIds> target(int partition) {
        return List.of(new StreamsGroupTargetAssignmentMemberValue.TaskIds().setSubtopologyId("0").setPartitions(List.of(partition)));
    }

    private static List<StreamsGroupCurrentMemberAssignmentValue.TaskIds> held(int partition, List<Integer> epochs) {
        return List.of(new StreamsGroupCurrentMemberAssignmentValue.TaskIds().setSubtopologyId("0")
            .setPartitions(List.of(partition)).setAssignmentEpochs(epochs));
    }

    private static void add(ApiMessage key, ApiMessage value) {
        var record = CoordinatorRecord.record(key, new ApiMessageAndVersion(value, (short) 0));
        var hex = HexFormat.of();
        LINES.add("{\"key\":\"" + hex.formatHex(SERDE.serializeKey(record)) + "\",\"value\":\""
            + hex.formatHex(SERDE.serializeValue(record)) + "\"}");
    }
}
