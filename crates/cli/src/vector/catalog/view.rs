//! The JSON and table forms of catalog objects.
//!
//! Within a major version, JSON fields are only added. [`super::read`] adds the revision of the read.

use std::collections::BTreeMap;

use quorate_client::v1;

use super::property;
use super::schema::{Schema, show_default};
use crate::output::json_view::json_view;
use crate::output::table::{Column, Table, key_value_table, left, right};
use crate::output::text::truncate;
use crate::output::time::format_utc;
use crate::output::{TableRow, enum_name};

/// Free text in a table is truncated to this many characters. JSON has the full text.
const TEXT_MAX: usize = 60;

json_view! {
    pub(crate) struct Database from database: v1::Database {
        database_id: u64 = database.id,
        name: String,
        properties: BTreeMap<String, String>,
        created_at_ms: u64,
    }

    pub(crate) struct Collection from collection: v1::Collection {
        collection_id: u64 = collection.id,
        database_id: u64,
        name: String,
        description: String,
        schema: Schema = Schema::of(collection.schema.as_ref().unwrap_or(&v1::Schema::default())),
        shards: Vec<Shard> = collection.shards.iter().map(Shard::of).collect(),
        consistency_level: String = enum_name::consistency(collection.consistency_level),
        properties: BTreeMap<String, String>,
        created_at_ms: u64,
        partitions: u32,
        aliases: Vec<String>,
    }

    pub(crate) struct Shard from shard: v1::Shard {
        virtual_channel: String,
        physical_channel: String,
    }

    pub(crate) struct Partition from partition: v1::Partition {
        partition_id: u64 = partition.id,
        collection_id: u64,
        name: String,
        created_at_ms: u64,
    }

    pub(crate) struct Alias from alias: v1::Alias {
        name: String,
        database_id: u64,
        collection_id: u64,
        collection: String = alias.collection_name.clone(),
    }
}

impl TableRow for Database {
    const COLUMNS: &'static [(Column, fn(&Self) -> String)] = &[
        (left("NAME"), |row| row.name.clone()),
        (right("ID"), |row| row.database_id.to_string()),
        (left("CREATED"), |row| format_utc(row.created_at_ms)),
        (left("PROPERTIES"), |row| {
            truncate(&property::show(&row.properties), TEXT_MAX)
        }),
    ];
}

pub(super) fn describe_database(database: &v1::Database) -> String {
    key_value_table(&[
        ("database", database.name.clone()),
        ("id", database.id.to_string()),
        ("created", format_utc(database.created_at_ms)),
        ("properties", property::show(&database.properties)),
    ])
}

impl TableRow for Collection {
    const COLUMNS: &'static [(Column, fn(&Self) -> String)] = &[
        (left("NAME"), |row| row.name.clone()),
        (right("ID"), |row| row.collection_id.to_string()),
        (right("FIELDS"), |row| row.schema.field_count().to_string()),
        (right("SHARDS"), |row| row.shards.len().to_string()),
        (right("PARTITIONS"), |row| row.partitions.to_string()),
        (left("CREATED"), |row| format_utc(row.created_at_ms)),
        (left("ALIASES"), |row| truncate(&row.aliases.join(", "), TEXT_MAX)),
    ];
}

pub(super) fn describe_collection(collection: &v1::Collection) -> String {
    let none = v1::Schema::default();
    let schema = collection.schema.as_ref().unwrap_or(&none);
    let shards = collection.shards.iter();
    let shards: Vec<String> = shards
        .map(|shard| format!("{} on {}", shard.virtual_channel, shard.physical_channel))
        .collect();
    let head = key_value_table(&[
        ("collection", collection.name.clone()),
        ("id", collection.id.to_string()),
        ("database", format!("id {}", collection.database_id)),
        ("description", collection.description.clone()),
        ("created", format_utc(collection.created_at_ms)),
        (
            "consistency",
            enum_name::consistency(collection.consistency_level),
        ),
        ("shards", shards.join(", ")),
        ("partitions", collection.partitions.to_string()),
        ("aliases", collection.aliases.join(", ")),
        ("properties", property::show(&collection.properties)),
        (
            "dynamic fields",
            if schema.dynamic_fields { "yes" } else { "no" }.to_owned(),
        ),
    ]);
    let mut fields = Table::new(&[
        right("ID"),
        left("FIELD"),
        left("TYPE"),
        left("OPTIONS"),
        left("DESCRIPTION"),
    ]);
    for field in &schema.fields {
        fields.add_row(vec![
            field.id.to_string(),
            field.name.clone(),
            enum_name::data_type(field.data_type),
            options(field),
            truncate(&field.description, TEXT_MAX),
        ]);
    }
    format!("{head}\n{}", fields.take_text())
}

/// A field's options, in the syntax of `--field`.
fn options(field: &v1::Field) -> String {
    let mut options = Vec::new();
    let flags = [
        (field.primary_key, "primary"),
        (field.auto_id, "auto_id"),
        (field.partition_key, "partition_key"),
        (field.nullable, "nullable"),
    ];
    options.extend(
        flags
            .iter()
            .filter(|(set, _)| *set)
            .map(|(_, option)| (*option).to_owned()),
    );
    if field.element_type != 0 {
        options.push(format!("element={}", enum_name::data_type(field.element_type)));
    }
    let numbers = [
        ("dim", field.dimension),
        ("max_length", field.max_length),
        ("max_capacity", field.max_capacity),
    ];
    let numbers = numbers.iter().filter(|(_, number)| *number != 0);
    options.extend(numbers.map(|(option, number)| format!("{option}={number}")));
    if let Some(default) = &field.default_value {
        options.push(format!("default={}", truncate(&show_default(default), TEXT_MAX)));
    }
    let properties = field.properties.iter();
    options.extend(properties.map(|(key, value)| format!("property.{key}={}", truncate(value, TEXT_MAX))));
    options.join(",")
}

impl TableRow for Partition {
    const COLUMNS: &'static [(Column, fn(&Self) -> String)] = &[
        (left("NAME"), |row| row.name.clone()),
        (right("ID"), |row| row.partition_id.to_string()),
        (left("CREATED"), |row| format_utc(row.created_at_ms)),
    ];
}

pub(super) fn describe_partition(partition: &v1::Partition) -> String {
    key_value_table(&[
        ("partition", partition.name.clone()),
        ("id", partition.id.to_string()),
        ("collection", format!("id {}", partition.collection_id)),
        ("created", format_utc(partition.created_at_ms)),
    ])
}

impl TableRow for Alias {
    const COLUMNS: &'static [(Column, fn(&Self) -> String)] = &[
        (left("NAME"), |row| row.name.clone()),
        (left("COLLECTION"), |row| row.collection.clone()),
        (right("COLLECTION ID"), |row| row.collection_id.to_string()),
    ];
}

pub(super) fn describe_alias(alias: &v1::Alias) -> String {
    key_value_table(&[
        ("alias", alias.name.clone()),
        ("collection", alias.collection_name.clone()),
        ("collection id", alias.collection_id.to_string()),
        ("database", format!("id {}", alias.database_id)),
    ])
}

#[cfg(test)]
mod tests {
    use super::super::schema::parse_field;
    use super::*;
    use crate::output::{json_line, to_table};

    fn books() -> v1::Collection {
        let fields = [
            "id:int64,primary,auto_id",
            "title:varchar,max_length=512,nullable,description=as printed",
            "year:int16,default=1999,partition_key",
            "vec:float_vector,dim=128,property.mmap.enabled=true",
        ];
        let mut fields: Vec<v1::Field> = fields.iter().map(|text| parse_field(text).unwrap()).collect();
        for (id, field) in (100..).zip(&mut fields) {
            field.id = id;
        }
        v1::Collection {
            id: 446,
            database_id: 1,
            name: "books".to_owned(),
            description: "all \u{1b}[31mof them".to_owned(),
            schema: Some(v1::Schema {
                fields,
                dynamic_fields: true,
            }),
            shards: vec![v1::Shard {
                virtual_channel: "q-dml_3_446v0".to_owned(),
                physical_channel: "q-dml_3".to_owned(),
            }],
            consistency_level: v1::ConsistencyLevel::Bounded.into(),
            properties: [("ttl".to_owned(), "60".to_owned())].into(),
            created_at_ms: 1_795_244_622_123,
            partitions: 16,
            aliases: vec!["latest".to_owned(), "shelf".to_owned()],
        }
    }

    #[test]
    fn collection_as_text() {
        assert_eq!(
            describe_collection(&books()),
            "collection      books\n\
             id              446\n\
             database        id 1\n\
             description     all \\u{1b}[31mof them\n\
             created         2026-11-21 07:03:42Z\n\
             consistency     bounded\n\
             shards          q-dml_3_446v0 on q-dml_3\n\
             partitions      16\n\
             aliases         latest, shelf\n\
             properties      ttl=60\n\
             dynamic fields  yes\n\
             \n \
             ID  FIELD  TYPE          OPTIONS                             DESCRIPTION\n\
             100  id     int64         primary,auto_id\n\
             101  title  varchar       nullable,max_length=512             as printed\n\
             102  year   int16         partition_key,default=1999\n\
             103  vec    float_vector  dim=128,property.mmap.enabled=true\n"
        );
        let empty = describe_collection(&v1::Collection::default());
        assert!(
            empty.ends_with("dynamic fields  no\n\nID  FIELD  TYPE  OPTIONS  DESCRIPTION\n"),
            "{empty}"
        );
    }

    #[test]
    fn collection_as_json() {
        let want = concat!(
            r#"{"collection_id":446,"database_id":1,"name":"books","description":"all \u001b[31mof them","#,
            r#""schema":{"fields":["#,
            r#"{"id":100,"name":"id","description":"","data_type":"int64","element_type":null,"primary_key":true,"#,
            r#""auto_id":true,"partition_key":false,"nullable":false,"default_value":null,"dimension":0,"#,
            r#""max_length":0,"max_capacity":0,"properties":{}},"#,
            r#"{"id":101,"name":"title","description":"as printed","data_type":"varchar","element_type":null,"#,
            r#""primary_key":false,"auto_id":false,"partition_key":false,"nullable":true,"default_value":null,"#,
            r#""dimension":0,"max_length":512,"max_capacity":0,"properties":{}},"#,
            r#"{"id":102,"name":"year","description":"","data_type":"int16","element_type":null,"primary_key":false,"#,
            r#""auto_id":false,"partition_key":true,"nullable":false,"default_value":1999,"dimension":0,"#,
            r#""max_length":0,"max_capacity":0,"properties":{}},"#,
            r#"{"id":103,"name":"vec","description":"","data_type":"float_vector","element_type":null,"#,
            r#""primary_key":false,"auto_id":false,"partition_key":false,"nullable":false,"default_value":null,"#,
            r#""dimension":128,"max_length":0,"max_capacity":0,"properties":{"mmap.enabled":"true"}}],"#,
            r#""dynamic_fields":true},"#,
            r#""shards":[{"virtual_channel":"q-dml_3_446v0","physical_channel":"q-dml_3"}],"#,
            r#""consistency_level":"bounded","properties":{"ttl":"60"},"created_at_ms":1795244622123,"#,
            r#""partitions":16,"aliases":["latest","shelf"]}"#,
            "\n"
        );
        assert_eq!(json_line(&Collection::of(&books())).unwrap(), want);
    }

    #[test]
    fn other_objects_as_text_and_json() {
        let database = v1::Database {
            id: 1,
            name: "default".to_owned(),
            properties: [("a".to_owned(), "b\n".to_owned())].into(),
            created_at_ms: 0,
        };
        let partition = v1::Partition {
            id: 7,
            collection_id: 446,
            name: "_default".to_owned(),
            created_at_ms: u64::MAX,
        };
        let alias = v1::Alias {
            name: "latest".to_owned(),
            database_id: 1,
            collection_id: 446,
            collection_name: "books".to_owned(),
        };
        let cases = [
            (
                to_table(&[Database::of(&database)]),
                "NAME     ID  CREATED               PROPERTIES\ndefault   1  1970-01-01 00:00:00Z  a=b\\n\n",
            ),
            (
                describe_database(&database),
                "database    default\nid          1\ncreated     1970-01-01 00:00:00Z\nproperties  a=b\\n\n",
            ),
            (
                json_line(&Database::of(&database)).unwrap(),
                "{\"database_id\":1,\"name\":\"default\",\"properties\":{\"a\":\"b\\n\"},\"created_at_ms\":0}\n",
            ),
            (
                to_table(&[Collection::of(&books())]),
                "NAME    ID  FIELDS  SHARDS  PARTITIONS  CREATED               ALIASES\n\
                 books  446       4       1          16  2026-11-21 07:03:42Z  latest, shelf\n",
            ),
            (
                to_table(&[Partition::of(&partition)]),
                "NAME      ID  CREATED\n_default   7  18446744073709551615 ms\n",
            ),
            (
                describe_partition(&partition),
                "partition   _default\nid          7\ncollection  id 446\ncreated     18446744073709551615 ms\n",
            ),
            (
                json_line(&Partition::of(&partition)).unwrap(),
                "{\"partition_id\":7,\"collection_id\":446,\"name\":\"_default\",\
                 \"created_at_ms\":18446744073709551615}\n",
            ),
            (
                to_table(&[Alias::of(&alias)]),
                "NAME    COLLECTION  COLLECTION ID\nlatest  books                 446\n",
            ),
            (
                describe_alias(&alias),
                "alias          latest\ncollection     books\ncollection id  446\ndatabase       id 1\n",
            ),
            (
                json_line(&Alias::of(&alias)).unwrap(),
                "{\"name\":\"latest\",\"database_id\":1,\"collection_id\":446,\"collection\":\"books\"}\n",
            ),
        ];
        for (got, want) in cases {
            assert_eq!(got, want);
        }
    }
}
