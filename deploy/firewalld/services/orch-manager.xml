<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>Orch manager</short>
  <description>The port on which a manager of the container orchestrator Orch serves nodes, other managers and clients.</description>
  <port protocol="tcp" port="7420"/>
</service>
