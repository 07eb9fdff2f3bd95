<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>Orch node</short>
  <description>The port on which a node of the container orchestrator Orch takes the traffic of other nodes. Published ports are not included.</description>
  <port protocol="tcp" port="7421"/>
</service>
