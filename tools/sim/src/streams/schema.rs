//! The stream of payments, its views, and what each view takes from a write.

use covey_state::catalog::window::{Aggregate, Function};
use covey_state::catalog::{Annotations, Column, Entity, FeatureView};
use covey_state::entity::{EntityKey, JoinKey};
use covey_state::row::IncomingRow;
use covey_state::time_span::{DAY, HOUR};
use covey_state::{DataType, Timestamp, Value};

/// The aggregates of each derived view over `amount`. Their window covers a whole run.
pub(super) const FUNCTIONS: [Function; 3] = [Function::Count, Function::Sum, Function::Last];
const WINDOW_MICROS: i64 = 7 * DAY;

/// The number of bits of a tie rank, and what the lowest higher bit of an integer ID adds to its rank.
const RANK_BITS: u32 = 23;
const RANK_OFFSET: i64 = 0x0b_05e5;

/// A field of a payment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Field {
    Id,
    Card,
    Merchant,
    Amount,
    Note,
}

/// The stream, or a view that is derived from it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum View {
    Payments,
    ByCard,
    ByMerchant,
    /// Without it, no view has the note, so lost rows cannot be rebuilt.
    CardNotes,
    MerchantCards,
}

/// A row that a client pushes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Write {
    pub(super) event: i64,
    /// The number of the write. Every view has it, so each row names its write.
    pub(super) amount: i64,
    pub(super) card: u64,
    pub(super) merchant: Option<u64>,
    pub(super) event_time: Timestamp,
    /// Equal to the event time if the client gives none.
    pub(super) created_time: Timestamp,
    pub(super) is_deletion: bool,
}

impl Field {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Id => "payment_id",
            Self::Card => "card_id",
            Self::Merchant => "merchant_id",
            Self::Amount => "amount",
            Self::Note => "note",
        }
    }

    const fn data_type(self) -> DataType {
        match self {
            Self::Card | Self::Merchant => DataType::String,
            Self::Id | Self::Amount | Self::Note => DataType::Int64,
        }
    }

    fn entity_name(self) -> String {
        self.name().trim_end_matches("_id").to_owned()
    }

    /// The entity whose join key it is.
    pub(super) fn entity(self) -> Entity {
        let key = JoinKey {
            name: self.name().to_owned(),
            data_type: self.data_type(),
        };
        Entity {
            name: self.entity_name(),
            description: String::new(),
            join_keys: vec![key],
            namespace: "default".to_owned(),
            annotations: Annotations::default(),
            events: None,
        }
    }
}

impl View {
    pub(super) const ALL: [Self; 5] = [
        Self::Payments,
        Self::ByCard,
        Self::ByMerchant,
        Self::CardNotes,
        Self::MerchantCards,
    ];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Payments => "payments",
            Self::ByCard => "by_card",
            Self::ByMerchant => "by_merchant",
            Self::CardNotes => "card_notes",
            Self::MerchantCards => "merchant_cards",
        }
    }

    pub(super) const fn key(self) -> Field {
        match self {
            Self::Payments => Field::Id,
            Self::ByCard | Self::CardNotes => Field::Card,
            Self::ByMerchant | Self::MerchantCards => Field::Merchant,
        }
    }

    /// Its columns, of which `amount` is the first.
    pub(super) const fn columns(self) -> &'static [Field] {
        match self {
            Self::Payments => &[Field::Amount, Field::Card, Field::Merchant, Field::Note],
            Self::ByCard | Self::ByMerchant => &[Field::Amount, Field::Id],
            Self::CardNotes => &[Field::Amount, Field::Id, Field::Note],
            Self::MerchantCards => &[Field::Amount, Field::Id, Field::Card],
        }
    }

    /// Its join key and its columns.
    pub(super) fn fields(self) -> impl Iterator<Item = Field> {
        self.columns().iter().copied().chain([self.key()])
    }

    pub(super) fn definition(self) -> FeatureView {
        let column = |field: &Field| Column {
            name: field.name().to_owned(),
            data_type: field.data_type(),
            nullable: *field != Field::Id,
            rules: Vec::new(),
            pii: false,
            renamed_from: None,
            model_readers: Vec::new(),
        };
        let mut aggregates = Vec::new();
        if self != Self::Payments {
            aggregates.extend(FUNCTIONS.map(|it| Aggregate::new(Field::Amount.name(), it, WINDOW_MICROS)));
        }
        FeatureView {
            name: self.name().to_owned(),
            description: String::new(),
            entity: self.key().entity_name(),
            columns: self.columns().iter().map(column).collect(),
            ttl_micros: None,
            future_tolerance_micros: HOUR,
            aggregates,
            retention_micros: None,
            event_key: vec![Field::Id.name().to_owned()],
            indexes: Vec::new(),
            computed: Vec::new(),
            joined: Vec::new(),
            annotations: Annotations::default(),
            stream: Some(Self::Payments.name().to_owned()),
        }
    }
}

impl Write {
    pub(super) fn value(&self, field: Field) -> Value {
        match field {
            Field::Id => Value::Int64(self.event),
            Field::Card => Value::String(card_name(self.card)),
            Field::Merchant => self
                .merchant
                .map_or(Value::Null, |it| Value::String(format!("m{it}"))),
            Field::Amount => Value::Int64(self.amount),
            Field::Note => Value::Int64(-self.amount),
        }
    }

    /// The values of a view's columns.
    pub(super) fn values(&self, view: View) -> Vec<Value> {
        view.columns().iter().map(|it| self.value(*it)).collect()
    }

    /// The entity under which a view has this write; `None` for a deletion or a null join key.
    pub(super) fn entity(&self, view: View) -> Option<EntityKey> {
        if self.is_deletion {
            return None;
        }
        Some(EntityKey(vec![self.value(view.key()).key_part()?]))
    }

    /// Its row in the stream.
    pub(super) fn row(&self) -> IncomingRow {
        IncomingRow {
            key: vec![self.value(Field::Id)],
            event_time: self.event_time,
            created_time: self.created_time,
            values: self.values(View::Payments),
        }
    }
}

pub(super) fn card_name(card: u64) -> String {
    format!("c{card}")
}

/// The ID of the event with this number. Every fourth one has the tie rank of the one before it.
pub(super) const fn event_id(number: i64) -> i64 {
    if number % 4 != 3 {
        return number;
    }
    (1 << RANK_BITS) + (number - 1 - RANK_OFFSET).rem_euclid(1 << RANK_BITS)
}

#[cfg(test)]
mod tests {
    use covey_state::row::RowVersion;
    use covey_state::rows::tie_rank::Slot;

    use super::*;

    #[test]
    fn some_event_ids_collide_in_their_rank() {
        let slot = |number| Slot::wanted(RowVersion::OLDEST, &EntityKey::integer(event_id(number)));
        assert_ne!(event_id(6), event_id(7));
        assert_eq!(slot(6), slot(7));
        assert_ne!(slot(5), slot(6));
    }
}
