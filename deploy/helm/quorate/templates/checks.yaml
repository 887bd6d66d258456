{{- /* This file renders no object. Its checks stop Helm before any hook runs or any object changes. */}}
{{- include "quorate.checkValues" . }}
{{- include "quorate.checkName" . }}
{{- include "quorate.checkImmutable" . }}
{{- include "quorate.checkClaims" . }}
{{- include "quorate.checkQuorum" . }}
{{- include "quorate.checkConflicts" . }}
