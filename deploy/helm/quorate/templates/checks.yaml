{{- /* This file renders no object. Its checks stop Helm before any hook runs or any object changes. */}}
{{- include "quorate.checkValues" . }}
{{- include "quorate.checkPorts" . }}
{{- include "quorate.checkName" . }}
{{- include "quorate.checkPreStop" . }}
{{- include "quorate.checkImmutable" . }}
{{- include "quorate.checkDataDirectory" . }}
{{- include "quorate.checkRestore" . }}
{{- include "quorate.checkSecurity" . }}
{{- include "quorate.checkNetwork" . }}
{{- include "quorate.checkSecrets" . }}
{{- include "quorate.checkClaims" . }}
{{- include "quorate.checkReadReplicas" . }}
{{- include "quorate.checkShrink" . }}
{{- include "quorate.checkQuorum" . }}
{{- include "quorate.checkConflicts" . }}
