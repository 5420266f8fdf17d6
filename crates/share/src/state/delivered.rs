//! The stored state of one offset.

/// The tag of [`Delivered::retry_at_ms`] in a state batch. Kafka's own tags begin at 0.
const RETRY_TAG: u32 = 10_000;

/// The tag of the [`Cause`] in a state batch.
const CAUSE_TAG: u32 = 10_001;

/// The reason why a group gives a record up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// A member has rejected it.
    Rejected = 0,
    /// It has reached the delivery limit.
    DeliveryLimit = 1,
    /// Its delay header is not a time.
    InvalidDelay = 2,
    /// Its delay header is too far in the future.
    DistantDelay = 3,
}

impl Cause {
    fn from_id(id: i64) -> Self {
        match id {
            1 => Self::DeliveryLimit,
            2 => Self::InvalidDelay,
            3 => Self::DistantDelay,
            _ => Self::Rejected,
        }
    }
}

/// The delivery state of an offset, as stored. A later variant replaces an earlier one with the same delivery count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DeliveryState {
    /// It can be acquired.
    Available,
    /// It is not delivered again, and waits for its dead letter (KIP-1191).
    Archiving(Cause),
    /// It was processed.
    Acknowledged,
    /// It will not be delivered (again), or does not exist.
    Archived,
}

impl DeliveryState {
    /// Its number in records and requests.
    pub fn id(self) -> i8 {
        match self {
            Self::Available => 0,
            Self::Acknowledged => 2,
            Self::Archiving(_) => 3,
            Self::Archived => 4,
        }
    }

    /// The state with this number.
    pub fn from_id(id: i8) -> Option<Self> {
        match id {
            0 => Some(Self::Available),
            2 => Some(Self::Acknowledged),
            3 => Some(Self::Archiving(Cause::Rejected)),
            4 => Some(Self::Archived),
            _ => None,
        }
    }
}

/// Delivery count and delivery state of an offset. Of two values for one offset, the greater one is the later one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Delivered {
    /// Delivery count.
    pub count: u16,
    /// Delivery state.
    pub state: DeliveryState,
    /// The end of the backoff of an available record, Unix ms.
    pub retry_at_ms: Option<i64>,
}

impl Delivered {
    /// The value of all finished offsets. Neighbours with equal values merge, so the unfinished records bound the state.
    pub const FINISHED: Self = Self::new(DeliveryState::Archived, i16::MAX as u16);

    /// A value without a backoff.
    pub const fn new(state: DeliveryState, count: u16) -> Self {
        Self {
            count,
            state,
            retry_at_ms: None,
        }
    }

    /// The part that Kafka's state batch has no field for, as a tagged field.
    pub fn tag(self) -> Option<(u32, [u8; 8])> {
        match self.state {
            DeliveryState::Available => Some((RETRY_TAG, self.retry_at_ms?.to_be_bytes())),
            DeliveryState::Archiving(Cause::Rejected) => None,
            DeliveryState::Archiving(cause) => Some((CAUSE_TAG, (cause as i64).to_be_bytes())),
            DeliveryState::Acknowledged | DeliveryState::Archived => None,
        }
    }

    /// Applies a tagged field of a state batch. An unknown one changes nothing.
    pub fn read_tag(&mut self, tag: u32, bytes: &[u8]) {
        let Ok(value) = bytes.try_into().map(i64::from_be_bytes) else {
            return;
        };
        match (tag, &mut self.state) {
            (RETRY_TAG, DeliveryState::Available) => self.retry_at_ms = Some(value),
            (CAUSE_TAG, DeliveryState::Archiving(cause)) => *cause = Cause::from_id(value),
            _ => {}
        }
    }
}
