//! The sizes of the large buffers, and the number of partitions, under a memory limit.
//!
//! *By default the buffers take less than seven eighths of the limit, when all are in use at once.* The rest is for connections and
//! partitions, and for the page cache, which counts towards the limit too.

use dlog_metadata::configs::broker::{
    BrokerValues, BudgetValues, ClientValues, RemoteValues, UpkeepValues,
};
use dlog_metadata::configs::{ConfigDef, StaticConfigs};

use super::sources::{Given, Origin};

/// The settings of the buffers, each with the divisor of its share of the limit, and its smallest size.
const SHARES: [(&ConfigDef, u64, u64); 8] = [
    (&ClientValues::queued_max_request_bytes, 16, MIB),
    (&BudgetValues::dlog_share_cache_bytes, 64, MIB / 4),
    (&BudgetValues::dlog_share_windows_bytes, 64, MIB / 4),
    (&BudgetValues::dlog_write_buffer_bytes, 16, MIB),
    (&UpkeepValues::log_cleaner_dedupe_buffer_size, 8, MIB),
    (&RemoteValues::dlog_remote_copy_buffer_bytes, 16, MIB),
    (&RemoteValues::dlog_remote_read_buffer_bytes, 16, MIB),
    (&RemoteValues::dlog_remote_restore_buffer_bytes, 4, MIB),
];

const MIB: u64 = 1 << 20;

/// Part of the limit for each partition. A busy one takes about 16 KiB in the process and the kernel, without the page cache.
const PARTITION_BYTES: u64 = 24 << 10;

/// The default of `dlog.max.partitions.per.node` under this limit.
pub fn max_partitions(limit_bytes: u64) -> Given {
    let count = (limit_bytes / PARTITION_BYTES).clamp(1, i32::MAX as u64);
    Given {
        name: BudgetValues::dlog_max_partitions_per_node.name.to_owned(),
        value: count.to_string(),
        origin: Origin::MemoryLimit,
    }
}

/// The budget of the indexes of active segments under this limit.
pub fn index_bytes(limit_bytes: u64) -> u64 {
    limit_bytes / 16
}

/// The defaults of buffers that this limit lowers.
pub fn lowered(limit_bytes: u64) -> impl Iterator<Item = Given> {
    SHARES
        .into_iter()
        .filter_map(move |(def, divisor, min_bytes)| {
            let share = (limit_bytes / divisor).max(min_bytes);
            (share < def.default?.parse().ok()?).then(|| Given {
                name: def.name.to_owned(),
                value: share.to_string(),
                origin: Origin::MemoryLimit,
            })
        })
}

/// The memory of all buffers with these settings, in bytes. Tails add to the buffers of object storage.
pub fn total_bytes(settings: &StaticConfigs) -> u64 {
    let values = BrokerValues::given(settings);
    let copy = values.remote.dlog_remote_copy_buffer_bytes;
    let restore = u64::from(values.remote.dlog_remote_restore_buffer_bytes);
    let read = u64::from(values.remote.dlog_remote_read_buffer_bytes);
    let cleaner = values.upkeep.log_cleaner_dedupe_buffer_size;
    let budgets = BudgetValues::given(settings);
    let write = budgets.dlog_write_buffer_bytes;
    let queues = budgets.dlog_share_cache_bytes + budgets.dlog_share_windows_bytes;
    let requests = values.clients.queued_max_request_bytes;
    cleaner
        .saturating_add(requests)
        .saturating_add(write + queues + copy / 8 * 11 + read + restore / 2 * 3)
}

#[cfg(test)]
mod tests {
    use dlog_metadata::configs::broker::BROKER_CONFIGS;

    use super::*;
    use crate::config::resolve::resolve;

    fn total_with(given: Vec<Given>) -> u64 {
        let settings = resolve(given).unwrap().server.broker.settings;
        total_bytes(&settings)
    }

    /// A new setting with a large size must get a share, or a place in this list.
    #[test]
    fn each_large_size_is_a_buffer_with_a_share_or_known_to_be_none() {
        const OTHERS: [&str; 11] = [
            // The disk.
            "dlog.disk.reserve.bytes",
            "dlog.journal.bytes",
            "log.index.size.max.bytes",
            "segment.bytes",
            // One request or answer.
            "fetch.max.bytes",
            "message.max.bytes",
            "socket.request.max.bytes",
            // Numbers of members.
            "group.consumer.max.size",
            "group.max.size",
            "group.streams.max.size",
            // No effect.
            "transaction.state.log.load.buffer.size",
        ];
        let buffers = BROKER_CONFIGS.iter().filter(|def| {
            let default = def.default.and_then(|it| it.parse::<u64>().ok());
            let ends_with = |end: &&str| def.name.ends_with(end);
            [".bytes", ".size", ".memory"].iter().any(ends_with)
                && default >= Some(MIB)
                && !OTHERS.iter().any(ends_with)
        });
        let mut buffers: Vec<_> = buffers.map(|def| def.name).collect();
        let mut shared = SHARES.map(|(def, ..)| def.name);
        buffers.sort_unstable();
        shared.sort_unstable();
        assert_eq!(buffers, shared);
    }

    #[test]
    fn the_total_counts_each_buffer() {
        for given in lowered(0) {
            let name = given.name.clone();
            assert!(total_with(vec![given]) < total_with(Vec::new()), "{name}");
        }
    }

    #[test]
    fn the_buffers_fit_into_each_limit() {
        for limit in (4..=14).map(|power| 1 << 20 << power) {
            let total = total_with(lowered(limit).collect());
            assert!(total < limit / 8 * 7, "{total} of {limit}");
        }
        assert!(lowered(2 << 30).all(|it| it.name.starts_with("dlog.share.")));
        assert_eq!(lowered(8 << 30).count(), 0);
        resolve(lowered(0).collect()).unwrap();
    }
}
