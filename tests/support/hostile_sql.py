"""Text that looks like the syntax of a dump, and generated databases that are full of it."""

from __future__ import annotations

from random import Random

FRAGMENTS = (
    *(
        "'",
        "''",
        '"',
        "`",
        "\\",
        "\\\\",
        "\\'",
        "E'",
        ";",
        ";;",
        "$$",
        "$_$",
        "$a$",
        "/*",
        "*/",
        "/*!40101 ",
        "-- ",
        "#",
    ),
    *(
        "\n",
        "\n",
        "\n",
        "\r\n",
        "\r",
        "\t",
        " ",
        "(",
        ")",
        "%s",
        ":name",
        "\\N",
        "\x1a",
        "\ufeff",
        "grün",
        "🐘",
        "表",
        "ソ",
    ),
    *(
        "\n\\.\n",
        "\n\\connect other\n",
        "\n\\! id\n",
        "\nCOPY t FROM stdin;\n",
        "BEGIN ATOMIC ",
        " END;",
        "\nCOMMIT;\n",
    ),
    *("\nGRANT ALL ON t TO u;\n", " OWNER TO shop;\n", "\nCREATE EVENT TRIGGER t;\n", "\nCREATE DATABASE other;\n"),
    *("\nUSE THE SIDE DOOR\n", "\nDELIMITER //\n", "\nCREATE DEFINER=`a`@`b` ", "`shop`.`t0`", "utf8mb4_0900_ai_ci"),
    *("\n-- PostgreSQL database dump complete\n", "\n-- PostgreSQL database dump\n", "\n-- MySQL dump 1\n"),
    *("\nSET standard_conforming_strings = off;\n", "\nSET sql_mode = 'NO_BACKSLASH_ESCAPES';\n"),
)
_NOT_IN_SHIFT_JIS = ("\ufeff", "grün", "🐘")


class Generator:
    """``scale`` multiplies the number of tables and the size of the largest row. Shift JIS can encode narrow text."""

    def __init__(self, seed: int, *, scale: int = 1, is_narrow: bool = False) -> None:
        self.random, self._scale = Random(seed), scale
        self._fragments = [each for each in FRAGMENTS if not is_narrow or each not in _NOT_IN_SHIFT_JIS]

    def text(self, most: int = 12) -> str:
        return "".join(self.random.choices(self._fragments, k=self.random.randint(0, most)))

    def _name(self, prefix: str, quote: str, excluded: str = "") -> str:
        short = [each for each in self._fragments if len(each) < 6 and not set(each) & set(excluded)]
        name = prefix + "".join(self.random.choices(short, k=self.random.randint(0, 3))) + "_"
        return quote + name.replace(quote, quote * 2) + quote

    def postgres(self, version: float) -> str:
        """Return the SQL that fills the database shop."""

        def literal() -> str:
            return "'" + self.text().replace("'", "''") + "'"

        citext = "extension citext schema extensions" if version >= 13 else "domain extensions.citext as text"
        lines = [
            f"""create schema extensions; create {citext}; grant usage on schema extensions to shop;
            alter database shop set search_path = "$user", public, extensions;
            alter database shop set timezone = 'CET-1'; set role shop;
            create table accounts (email extensions.citext primary key); insert into accounts values ('A@Example.org');
            create type mood as enum ('a;b', 'it''s'); create table log (entry text, "begin" int, atomic int);
            create view words as select "begin", atomic, case when true then 1 end as "end" from log;
            create table large (a text, b bytea); insert into large
              values (repeat({literal()} || 'x', {1000 * self._scale}), repeat('ab', {200_000 * self._scale})::bytea);
            select lo_from_bytea(4242, '\\x1f8b0800'), lo_from_bytea(4243, convert_to({literal()}, 'UTF8'));"""
        ]
        for number in range(4 * self._scale):
            schema, table = self._name(f"s{number}", '"'), self._name(f"t{number}", '"')
            column, name = self._name("c", '"'), f"{schema}.{table}"
            lines.append(
                f"""create schema {schema};
                create table {name} (id serial primary key, {column} text default {literal()}, b bytea, j jsonb,
                  a text[], m mood, at timestamptz default '2020-03-04 05:06:07.8+09',
                  check ({column} <> {literal()} || '!'));
                comment on table {name} is {literal()}; create index on {name} (id) where {column} > {literal()};
                create function f{number}() returns text language plpgsql as $generated$ begin -- it's; $$
                  return {literal()}; /* ; /* nested */ ' */ end $generated$;
                create view v{number} as select {column} || {literal()} as a, f{number}() from {name};"""
            )
            for _ in range(self.random.randint(0, 6)):
                lines.append(
                    f"insert into {name} ({column}, b, j, a, m) values ({literal()}, "
                    f"'\\x{self.random.randbytes(20).hex()}', to_jsonb({literal()}::text), array[{literal()}], 'a;b');"
                )
            extras = [
                f"create rule r as on delete to {name} do also (insert into log values ({literal()}); notify gone);",
                f"create materialized view m{number} as select {column}, {literal()}::text as x from {name};",
                f"alter table {name} enable row level security; create policy p on {name} to shop using (id > 1); "
                f"create policy q on {name} to reader using ({column} = {literal()});",
                f"alter table {name} add parent int references {name}; grant select on {name} to reader;",
            ]
            if version >= 14:
                extras.append(
                    f"create function g{number}() returns text begin atomic select 1; "
                    f"select case when true then {literal()} end; end;"
                )
            lines += self.random.sample(extras, 3)
        return "\n".join(lines)

    def mariadb(self, *, is_mysql: bool) -> str:
        """Return the SQL that fills the database shop."""

        def literal(*, has_escapes: bool = True) -> str:
            text = self.text().replace("'", "''")
            return "'" + (text.replace("\\", "\\\\") if has_escapes else text) + "'"

        green = "Grün" if "grün" in self._fragments else "Grun"
        lines = [
            f"""create table shop (shop int, note text); insert into shop values (1, '{green}'), (2, 'gruen ');
            create table log (entry text);
            create table large (a longblob); insert into large values (repeat(x'00275c0a', {250_000 * self._scale}));
            create event tidy on schedule every 1 day starts '2037-01-01' do delete from shop.log;
            create table hidden (a int, b int default 2 invisible); insert into hidden values (1);"""
        ]
        if not is_mysql:
            lines.append("create sequence counter; create table counted (a int default nextval(counter));")
        for number in range(4 * self._scale):
            table, column = (self._name(each, "`", "🐘\r\n\\") for each in (f"t{number}", "c"))
            lines.append(
                f"create table {table} (id int auto_increment primary key, {column} text, b blob, f bit(9), "
                f"at timestamp null default '2020-03-04 05:06:07', d decimal(30, 9) default 1.5);"
            )
            for _ in range(self.random.randint(0, 6)):
                values = f"{literal()}, x'{self.random.randbytes(30).hex()}', {self.random.randrange(512)}"
                lines.append(f"insert into {table} ({column}, b, f) values ({values});")
            mode = self.random.choice(["", "NO_BACKSLASH_ESCAPES", "ANSI_QUOTES"])
            lines.append(
                f"""create view v{number} as select id, {column} as a from {table};
                set sql_mode = '{mode}';
                delimiter ~~~
                create function f{number}() returns text charset utf8mb4 deterministic begin -- it's;
                  /* a ' comment; */ return {literal(has_escapes=mode != "NO_BACKSLASH_ESCAPES")}; end~~~
                create trigger g{number} after insert on {table} for each row begin
                  insert into shop.log select concat(shop.note, 'shop.log') from shop.shop where shop.shop = 1;
                  insert into `shop`.`log` select shop.note from shop, shop.hidden;
                end~~~
                delimiter ;
                set sql_mode = default;"""
            )
        return "\n".join(lines)
