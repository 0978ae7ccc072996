"""What hosted PostgreSQL services add to a database, and an import leaves out."""

from __future__ import annotations

# These are left out unless an administrator has created them. Each has the schemas that hold its objects.
EXTENSIONS: dict[str, tuple[str, ...]] = {
    # Supabase
    "index_advisor": (),
    "pg_graphql": ("graphql",),
    "pg_net": ("net",),
    "pgjwt": (),
    "pgsodium": ("pgsodium", "pgsodium_masks"),
    "supabase_vault": ("vault",),
    # Neon
    "neon": (),
    "neon_utils": (),
    # Amazon RDS and Aurora
    "apg_plan_mgmt": ("apg_plan_mgmt",),
    "aurora_stat_utils": (),
    "aws_commons": ("aws_commons",),
    "aws_lambda": ("aws_lambda",),
    "aws_s3": ("aws_s3",),
    "rds_tools": ("rds_tools",),
    # Azure, Google, and Aiven, which also runs DigitalOcean's databases
    "aiven_extras": ("aiven_extras",),
    "azure": (),
    "google_columnar_engine": (),
    "google_db_advisor": (),
    "google_vacuum_mgmt": ("google_vacuum_mgmt",),
    "pgaadauth": (),
    # Tools for administrators, which several providers install
    "adminpack": (),
    "hypopg": (),
    "pg_buffercache": (),
    "pg_cron": ("cron",),
    "pg_repack": ("repack",),
    "pg_stat_monitor": (),
    "pgaudit": (),
    "pgstattuple": (),
}
SCHEMAS = ("_heroku",)
PUBLICATIONS = ("supabase_realtime",)  # how their names begin
# Supabase's function for streaming changes sets a parameter that needs a superuser.
FUNCTIONS = (("realtime", "list_changes"),)
# A webhook of Supabase calls pg_net, and would fail every write to its table.
WEBHOOK_FUNCTION = ("supabase_functions", "http_request")
# The functions in these schemas are Supabase's, so a user needs no warning that they cannot work.
INTERNAL_SCHEMAS = ("extensions", "graphql_public", "supabase_functions")
