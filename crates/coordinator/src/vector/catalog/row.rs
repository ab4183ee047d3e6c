//! Maps catalog objects to their stored protobuf messages. In the macros, fields before a `;` keep their
//! name, and `key Type = pattern => [fields]` lists the fields that come from the row's key.

use prost::Message;
use quorate_format::v1;
use quorate_format::v1::default_value::Kind;
use quorate_state::stored::Stored;
use quorate_state::{ScopedName, Value, stored_enum, stored_row, stored_struct, stored_with};

use super::alias::Alias;
use super::channel::{ChannelUsage, Shard};
use super::collection::Collection;
use super::database::Database;
use super::partition::Partition;
use super::schema::{DefaultValue, Field, Schema};
use crate::object_id::{CollectionId, DatabaseId, PartitionId};

stored_row! {
    Database <=> v1::DatabaseRow { name, properties; created_at_ms: created_at }
    key DatabaseId = id => [id];

    Collection <=> v1::CollectionRow {
        database_id, name, description, schema, shards, consistency_level, properties, partitions, aliases;
        created_at_ms: created_at
    }
    key CollectionId = id => [id];

    Partition <=> v1::PartitionRow { name; created_at_ms: created_at }
    key (CollectionId, PartitionId) = (collection_id, id) => [collection_id, id];

    Alias <=> v1::AliasRow { collection_id, collection_name }
    key ScopedName<DatabaseId> = ScopedName(database_id, name) => [database_id, name];
}

impl Value<()> for ChannelUsage {
    fn encode(&self) -> Vec<u8> {
        v1::ChannelUseRow {
            shards: self.0.to_vec(),
        }
        .encode_to_vec()
    }

    fn decode((): (), bytes: &[u8]) -> Option<Self> {
        let row = v1::ChannelUseRow::decode(bytes).ok()?;
        let mut used = Self::default();
        if row.shards.len() > used.0.len() {
            return None;
        }
        for (to, from) in used.0.iter_mut().zip(row.shards) {
            *to = from;
        }
        Some(used)
    }
}

stored_struct! {
    Shard <=> v1::Shard { virtual_channel, physical_channel }
    Schema <=> v1::Schema { fields, dynamic_fields }
    Field <=> v1::Field {
        id, name, description, data_type, element_type, primary_key, auto_id, partition_key, nullable,
        default_value, dimension, max_length, max_capacity, properties
    }
}

stored_enum! {
    DefaultValue <=> Kind {
        Bool(value) <=> BoolValue(value);
        Int(value) <=> IntValue(value);
        Float(value) <=> FloatValue(value);
        Double(value) <=> DoubleValue(value);
        String(value) <=> StringValue(value);
    }
}

stored_with! {
    DefaultValue => v1::DefaultValue, "a kind of default value",
        |value| v1::DefaultValue { kind: Stored::to_stored(value) },
        |stored| Stored::from_stored(stored.kind).ok();
}
